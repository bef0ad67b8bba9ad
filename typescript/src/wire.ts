// Generated from the server's OpenAPI description by `typescript/check generate`.

export type Wire = components["schemas"];

export interface components {
  schemas: {
    CanceledTasks: {
      canceled: number;
    };
    ClusterMember: {
      address: string;
      error: string | null;
      kind: string;
      next: string | null;
      server: number;
      status: components["schemas"]["ServerStatus"] | null;
      zone: string | null;
    };
    ClusterStatus: {
      cluster: string | null;
      controls: boolean;
      joint: boolean;
      leader: number | null;
      members: components["schemas"]["ClusterMember"][];
      name: string | null;
      term: number;
    };
    Code:
      | "already-held"
      | "condition-failed"
      | "contended"
      | "deleted"
      | "fenced"
      | "forbidden"
      | "foreign-origin"
      | "full"
      | "head-too-large"
      | "held"
      | "key-reused"
      | "limit"
      | "lost"
      | "malformed"
      | "needs-upgrade"
      | "no-route"
      | "not-found"
      | "outcome-unknown"
      | "refused"
      | "result-lost"
      | "session-ended"
      | "slow-body"
      | "slow-head"
      | "stale-number"
      | "too-large"
      | "unauthenticated"
      | "unavailable"
      | "unknown-host"
      | "unreadable"
      | "wrong-kind"
      | "wrong-method";
    Data: unknown;
    Effect: "done" | "not-done" | "unknown";
    ElectedLeader: {
      data?: components["schemas"]["Data"] | null;
      session: number;
      token: number;
    };
    Element: {
      key?: components["schemas"]["Data"] | null;
      value: components["schemas"]["Data"];
    };
    ElementPage: {
      entries: components["schemas"]["Element"][];
      next: string | null;
    };
    ExchangedTasks: {
      done: number[];
      taken: components["schemas"]["Grant"][];
    };
    Grant: {
      attempt?: number | null;
      data?: components["schemas"]["Data"] | null;
      fence?: string | null;
      grant: number;
      group?: string | null;
      headers?: {
        [key: string]: string;
      } | null;
      idempotency_key?: string | null;
      is_last_attempt?: boolean | null;
      is_stopping?: boolean | null;
      is_undo?: boolean | null;
      keeps_result?: boolean | null;
      key?: string | null;
      kind: components["schemas"]["GrantKind"];
      member?: string | null;
      path: string;
      shard?: unknown;
      shard_count?: number | null;
      task?: components["schemas"]["TaskNumber"] | null;
      task_text?: string | null;
      token?: components["schemas"]["TaskNumber"] | null;
      token_text?: string | null;
      valid_for_ms: number;
      waited_ms?: number | null;
    };
    GrantKind: "item" | "leadership" | "lock" | "membership" | "permits" | "shard" | "shard-member" | "task";
    GroupMember: {
      data: components["schemas"]["Data"];
      id: string;
      is_alive: boolean;
    };
    GroupMembers: {
      members: components["schemas"]["GroupMember"][];
    };
    IdBlock: {
      count: number;
      first: components["schemas"]["TaskNumber"];
      first_text: string;
    };
    ItemCounts: {
      dead: number;
      in_hand: number;
      ready: number;
    };
    JointRateDecision: {
      limits: components["schemas"]["RateDecision"][];
      permitted: boolean;
      retry_after_ms: number;
    };
    JournalItem: {
      age_ms: number;
      position: components["schemas"]["JournalPosition"];
      value: components["schemas"]["Data"];
    };
    JournalPage: {
      after: components["schemas"]["JournalPosition"];
      end: components["schemas"]["JournalPosition"];
      items: components["schemas"]["JournalItem"][];
      remaining: number;
    };
    JournalPlace: {
      position: components["schemas"]["JournalPosition"];
    };
    JournalPosition: string;
    JournalReader: {
      has_missed: boolean;
      lag: number;
      lag_ms: number;
      name: string;
      position: components["schemas"]["JournalPosition"];
    };
    JournalRetention: {
      max_age_ms: number;
      max_bytes: number;
      when_full: "drop-oldest" | "reject";
    };
    JournalStatus: {
      bytes: number;
      items: number;
      newest: components["schemas"]["JournalPosition"];
      oldest: components["schemas"]["JournalPosition"];
      readers: components["schemas"]["JournalReader"][];
      retention: components["schemas"]["JournalRetention"];
    };
    JournalTrimmed: {
      dropped: number;
    };
    Lifetime: {
      ttl_ms: number | null;
    };
    LossCause: "revoked" | "withdrawn";
    Losses: {
      lost: components["schemas"]["LostGrant"][];
    };
    LostGrant: {
      cause: components["schemas"]["LossCause"];
      grant: number;
      idempotency_key?: string | null;
      kind: components["schemas"]["GrantKind"];
      path: string;
    };
    MissingResult: "no-room" | "not-kept" | "too-large" | "unencodable";
    OpenedSession: {
      cluster?: string | null;
      number: number;
      session: string;
      ttl_ms: number;
      valid_for_ms: number;
    };
    OwnedShards: {
      lost: components["schemas"]["LostGrant"][];
      shards: components["schemas"]["Grant"][];
      state: components["schemas"]["ShardMemberState"];
      version: string;
    };
    PermitCounts: {
      available: number;
      permits: number;
    };
    Problem: {
      code: components["schemas"]["Code"];
      detail: string;
      effect: components["schemas"]["Effect"];
      grant?: number;
      position?: string;
      reason?: components["schemas"]["Reason"];
      retry_after_ms?: number;
      status: number;
      title: string;
      unmet?: string;
    };
    RateDecision: {
      full_after_ms: number;
      permitted: boolean;
      remaining: number;
      retry_after_ms: number;
    };
    RateLimit: {
      period_ms: number;
      tasks: number;
    };
    Reason:
      | "credentials-unconfirmed"
      | "dropped"
      | "journal-full"
      | "key-used"
      | "other-parameters"
      | "permanent"
      | "queue-full"
      | "reader-moved"
      | "unknown-position"
      | "waiting-period";
    Renewal: {
      grants: components["schemas"]["Grant"][];
      lost: components["schemas"]["LostGrant"][];
      valid_for_ms: number;
    };
    Resized: {
      previous: number;
    };
    ScheduleProgress: {
      call_again_ms: number;
      warnings: string[];
    };
    ServerStatus: {
      age_ms: number;
      applied_index: number;
      commit_index: number;
      counters: {
        [key: string]: number;
      };
      full: boolean;
      gauges: {
        [key: string]: number;
      };
      lag: number | null;
      leader: number | null;
      notice: string;
      ready: boolean;
      role: string;
      sessions: number;
      term: number;
      version: string | null;
    };
    ShardMemberState: "active" | "left" | "standby";
    ShardOwner: {
      data: components["schemas"]["Data"];
      member: string;
      session: number;
      shard: unknown;
      token: number;
    };
    StepOutput: {
      output: components["schemas"]["Data"];
    };
    StepState:
      | {
          key: string;
          state: "run";
        }
      | {
          output: components["schemas"]["Data"];
          state: "stored";
        }
      | {
          delay_ms: number;
          state: "sleeping";
        }
      | {
          state: "slept";
        };
    SubmittedTask: {
      id: components["schemas"]["TaskNumber"];
      id_text?: string;
      is_new: boolean;
    };
    Task: {
      aborted?: boolean;
      age_ms?: number | null;
      attempts: number;
      data: components["schemas"]["Data"];
      delay_ms: number;
      error?: string | null;
      errors: components["schemas"]["TaskError"][];
      group?: string | null;
      headers: {
        [key: string]: string;
      };
      id: components["schemas"]["TaskNumber"];
      id_text?: string;
      key?: string | null;
      priority: number;
      reason?: string | null;
      running_ms?: number | null;
      state: components["schemas"]["TaskState"];
      tick_ms?: number | null;
      unreadable: boolean;
    };
    TaskCounts: {
      dead: number;
      delayed: number;
      due: number;
      in_hand: number;
      longest_wait_ms: number;
      paused: boolean;
      resumes_in_ms?: number | null;
      unreadable: number;
    };
    TaskError: {
      age_ms: number;
      attempt: number;
      reason: string;
      text: string;
    };
    TaskHistory: {
      errors: components["schemas"]["TaskError"][];
      outcome: "dead" | "done" | "pending" | "removed";
      steps: components["schemas"]["TaskStep"][];
      undo_steps: components["schemas"]["TaskStep"][];
    };
    TaskNumber: number | string;
    TaskOutcome: {
      outcome: "dead" | "done" | "pending" | "removed";
    };
    TaskPage: {
      next?: string | null;
      tasks: components["schemas"]["Task"][];
    };
    TaskSettings: {
      attempts?: number | null;
      backoff_first_ms?: number | null;
      backoff_longest_ms?: number | null;
      capacity?: number | null;
      group_concurrency?: number | null;
      keep_results_ms?: number | null;
      patience_ms?: number | null;
      rate_limit?: components["schemas"]["RateLimit"] | null;
      time_limit_ms?: number | null;
    };
    TaskState: "dead" | "in-hand" | "waiting";
    TaskStatus: {
      attempts: number;
      error: string | null;
      id: components["schemas"]["TaskNumber"];
      id_text: string;
      no_result?: components["schemas"]["MissingResult"];
      outcome: "dead" | "done" | "pending" | "removed";
      progress?: components["schemas"]["Data"] | null;
      result?: components["schemas"]["Data"] | null;
      state: string | null;
      undo: components["schemas"]["TaskUndo"] | null;
    };
    TaskStep: {
      finished: boolean;
      key: string;
      name: string;
      output?: components["schemas"]["Data"] | null;
      sleep: boolean;
    };
    TaskUndo: {
      attempts: number;
      done: boolean;
      error: string | null;
    };
    Transaction: {
      if?: (
        | {
            op: "election held";
            path: string;
            token: number | string;
          }
        | {
            op: "lock held";
            path: string;
            token: number | string;
          }
        | {
            op: "long equals";
            path: string;
            value: number | string;
          }
        | {
            key: unknown;
            op: "map absent";
            path: string;
          }
        | {
            key: unknown;
            op: "map equals";
            path: string;
            value: unknown;
          }
        | {
            key: unknown;
            op: "map present";
            path: string;
          }
        | {
            key: unknown;
            op: "map version";
            path: string;
            version: number | string;
          }
        | {
            key: unknown;
            op: "multimap absent";
            path: string;
            value: unknown;
          }
        | {
            key: unknown;
            op: "multimap present";
            path: string;
            value: unknown;
          }
        | {
            op: "set absent";
            path: string;
            value: unknown;
          }
        | {
            op: "set present";
            path: string;
            value: unknown;
          }
        | {
            op: "shards held";
            path: string;
            token: number | string;
          }
        | {
            op: "tasks held";
            path: string;
            token: number | string;
          }
        | {
            op: "value absent";
            path: string;
          }
        | {
            op: "value equals";
            path: string;
            value: unknown;
          }
        | {
            op: "value version";
            path: string;
            version: number | string;
          }
      )[];
      read?: (
        | {
            op: "long get";
            path: string;
          }
        | {
            key: unknown;
            op: "map get";
            path: string;
          }
        | {
            op: "map list";
            path: string;
            prefix?: string;
          }
        | {
            key: unknown;
            op: "multimap contains";
            path: string;
            value: unknown;
          }
        | {
            key: unknown;
            op: "multimap get";
            path: string;
          }
        | {
            op: "queue length";
            path: string;
          }
        | {
            op: "queue peek";
            path: string;
          }
        | {
            op: "set contains";
            path: string;
            value: unknown;
          }
        | {
            op: "set list";
            path: string;
          }
        | {
            op: "value get";
            path: string;
          }
      )[];
      then?: (
        | {
            from: number | string;
            op: "journal advance";
            path: string;
            reader: string;
            to: number | string;
          }
        | {
            op: "journal append";
            path: string;
            value: unknown;
          }
        | {
            op: "journal trim";
            path: string;
            through: number | string;
          }
        | {
            op: "long add";
            path: string;
            value: number | string;
          }
        | {
            op: "long set";
            path: string;
            value: number | string;
          }
        | {
            op: "map clear";
            path: string;
          }
        | {
            keep_ttl?: boolean;
            key: unknown;
            op: "map put";
            path: string;
            ttl?: string;
            value: unknown;
          }
        | {
            key: unknown;
            op: "map remove";
            path: string;
          }
        | {
            op: "multimap clear";
            path: string;
          }
        | {
            key: unknown;
            op: "multimap put";
            path: string;
            renew?: boolean;
            ttl?: string;
            value: unknown;
          }
        | {
            key: unknown;
            op: "multimap remove";
            path: string;
            value: unknown;
          }
        | {
            op: "queue pop";
            path: string;
          }
        | {
            op: "queue push";
            path: string;
            value: unknown;
          }
        | {
            op: "set add";
            path: string;
            renew?: boolean;
            ttl?: string;
            value: unknown;
          }
        | {
            op: "set clear";
            path: string;
          }
        | {
            op: "set remove";
            path: string;
            value: unknown;
          }
        | {
            id?: number | string;
            key?: string;
            op: "tasks abort";
            path: string;
          }
        | {
            id?: number | string;
            key?: string;
            op: "tasks cancel";
            path: string;
          }
        | {
            id: number | string;
            op: "tasks discard";
            path: string;
          }
        | {
            dropped?: "too-large" | "unencodable";
            op: "tasks done";
            path: string;
            result?: unknown;
            token: number | string;
          }
        | {
            name: string;
            op: "tasks step";
            path: string;
            token: number | string;
            value: unknown;
          }
        | {
            delay?: string;
            group?: string;
            headers?: {
              [key: string]: string;
            };
            keep_result?: string;
            key?: string;
            op: "tasks submit";
            path: string;
            priority?: number | string;
            rerun?: boolean;
            value: unknown;
          }
        | {
            op: "topic publish";
            path: string;
            value: unknown;
          }
        | {
            op: "value clear";
            path: string;
          }
        | {
            keep_ttl?: boolean;
            op: "value set";
            path: string;
            ttl?: string;
            value: unknown;
          }
      )[];
    };
    TransactionResult: {
      done: boolean;
      read: components["schemas"]["Data"][] | null;
      then: components["schemas"]["Data"][];
      version: number | null;
    };
    Written: {
      version: number;
    };
  };
  responses: never;
  parameters: never;
  requestBodies: never;
  headers: never;
  pathItems: never;
}
