// The thread that renews sessions, so that a blocked event loop doesn't lose them. The build turns this
// module into a string, because bundlers would lose a separate file.

import { type MessagePort, workerData } from "node:worker_threads";
import { AtomixError, messageOf } from "../errors.js";
import type { Settings } from "../net/settings.js";
import { ATTEMPT_TIME, Transport } from "../net/transport.js";
import { fromStamp, ignore, now, sleep, type Stamp, toStamp } from "../time.js";
import type { Wire } from "../wire.js";

/** Starts the renewals of a session, or stops them if it has no `lease`. */
export interface Order {
  id: string;
  lease?: { sent: Stamp; validity: number };
}

export type Report = { id: string } & (
  { renewal: Wire["Renewal"]; sent: Stamp } | { obstacle: string; code: string | undefined }
);

const { settings, port } = workerData as { settings: Settings; port: MessagePort };
const transport = new Transport(settings, ignore);
const sessions = new Set<string>();

async function keepAlive(id: string, sent: number, validity: number): Promise<void> {
  const request = { method: "PUT", route: "sessions/current", headers: { "atomix-session": id } } as const;
  while (sessions.has(id)) {
    const untilDue = sent + validity / 3 - now();
    if (untilDue > 0) {
      await sleep(Math.min(untilDue, 1000));
      continue;
    }
    try {
      const reply = await transport.send(request, now() + validity / 2, Math.min(ATTEMPT_TIME, validity / 5));
      const renewal = reply.as("Renewal");
      [sent, validity] = [reply.sent, renewal.valid_for_ms];
      port.postMessage({ id, renewal, sent: toStamp(sent) } satisfies Report);
    } catch (error) {
      const code = error instanceof AtomixError ? error.code : undefined;
      port.postMessage({ id, obstacle: messageOf(error), code } satisfies Report);
      if (code === "session-ended") sessions.delete(id);
      await sleep(200);
    }
  }
}

port.on("message", ({ id, lease }: Order) => {
  if (lease) {
    sessions.add(id);
    void keepAlive(id, fromStamp(lease.sent), lease.validity);
  } else {
    sessions.delete(id);
  }
});
