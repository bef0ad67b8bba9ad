// The doctor's findings, which the header and the overview share.

import { useState } from "../live.js";
import { call } from "./api.js";
import { history, leaderOf, useManages, useStatus } from "./cluster.js";
import { usePoll } from "./poll.js";

/** @import { Poll } from "./poll.js" */

/** The doctor lists every resource and session, so it runs rarely while it finds nothing. */
const PAUSE_MS = 60_000;
/** The pauses after a finding of each severity. They are shorter, so that an alarm ends with its cause. */
const ALARM_PAUSES_MS = new Map([
  ["critical", 3000],
  ["warning", 15_000],
]);
/** The doctor takes a while even in a small cluster, so it backs off less than other polls. */
const RESTRAINT = 2;
/** After a change to the members, the doctor waits this long for further changes before it runs again. */
const SETTLE_MS = 1500;

/** @type {(signal: AbortSignal, poll: Poll<DoctorReport>) => Promise<DoctorReport>} */
async function load(signal, poll) {
  // The doctor can take a while if servers are unresponsive. Report progress in the meantime, so that the
  // previous findings aren't marked as stale.
  const waiting = setInterval(() => poll.noteProgress(), 1000);
  /** @type {DoctorReport} */
  const report = await call("cluster/doctor", { signal }).finally(() => clearInterval(waiting));
  // The most severe finding comes first.
  poll.pauseMs = ALARM_PAUSES_MS.get(report.findings[0]?.severity ?? "") ?? PAUSE_MS;
  return report;
}

/**
 * Returns the doctor's poll, or `undefined` unless the user may run the doctor. `isRunning` is true while a
 * check is in progress or about to start.
 */
export function useDoctor() {
  const manages = useManages();
  const status = useStatus().data;
  // Without a leader, we can't check the user's permission. Try the doctor anyway, because that is when its
  // findings matter most.
  if (manages === false || (manages === undefined && (!status || leaderOf(status)))) return undefined;
  const poll = usePoll("doctor", PAUSE_MS, load, RESTRAINT);
  const changed = history.changedAt;
  const seen = useState("doctor's last change", { at: changed });
  if (changed > seen.at && performance.now() - changed > SETTLE_MS) {
    seen.at = changed;
    poll.refresh();
  }
  return { poll, isRunning: poll.isLoading || changed > seen.at };
}
