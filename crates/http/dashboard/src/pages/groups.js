// Shows the members of a group or of a shards resource.

import { at } from "../data/api.js";
import { useRoute } from "../data/poll.js";
import { count, counted, duration } from "../format.js";
import { badge, card, empty, firstRows, loaded, notice, table } from "../parts/blocks.js";
import { jsonCell, text, visible } from "../parts/text.js";

/** @import { Poll } from "../data/poll.js" */

/** The maximum number of unowned shards to list by name. */
const NAMED = 10;

/** @param {string} path */
export function groupView(path) {
  /** @type {Poll<{ members: GroupMember[] }>} */
  const poll = useRoute(at("groups/members", path), 1000, { raw: ["data"] });
  /** @param {GroupMember} member */
  const row = ({ id, is_alive, data }) => ({
    key: id,
    cells: [text(id, "mono"), is_alive ? badge("alive", "good") : badge("dead", "bad"), jsonCell(data)],
  });
  const body = loaded(poll, ({ members }) =>
    members.length > 0
      ? firstRows(members, (shown) => table("group", ["Member", "State", "Data"], shown.map(row)))
      : empty("The group has no members."),
  );
  return card("Members", null, body);
}

/** @param {ShardMember} member */
function shardState({ state, suspension, grace_left_ms }) {
  if (suspension !== null) return [badge("suspended", "bad"), text(suspension, "muted small")];
  if (state === "absent")
    return [badge(state, "warn"), text(`${duration(grace_left_ms)} of grace period left`, "muted small")];
  return badge(state, state === "active" ? "good" : "plain");
}

/** @param {string} path */
export function shardsView(path) {
  /** @type {Poll<ShardStatus>} */
  const poll = useRoute(at("shards/status", path), 2000, { raw: ["data"] });
  /** @param {ShardMember} member */
  const row = (member) => ({
    key: member.name,
    cells: [
      text(member.name, "mono"),
      shardState(member),
      ...[member.assigned, member.owned, member.stopping].map(count),
      jsonCell(member.data),
    ],
  });
  const heads = ["Member", "State", "#Assigned", "#Owned", "#Stopping", "Data"];
  const body = loaded(poll, ({ shards, owned, resizing, members, unowned }) => {
    const names = unowned.slice(0, NAMED).map(({ shard }) => visible(String(shard), 40));
    const more = shards - owned > names.length ? ", …" : "";
    return [
      resizing &&
        notice(
          "warn",
          "The number of shards is changing. Shards will be reassigned once all current owners have stopped.",
        ),
      names.length > 0 && notice("warn", `Shards without an owner: ${names.join(", ")}${more}`),
      members.length > 0
        ? firstRows(members, (shown) => table("shards", heads, shown.map(row)))
        : empty("No members have joined yet."),
    ];
  });
  const summary =
    poll.data && text(`${count(poll.data.owned)} of ${counted(poll.data.shards, "shard")} owned`, "muted");
  return card("Members", summary, body);
}
