// Shows how many tasks each group of a queue has, and lets an operator cancel a group's waiting tasks.

import { at } from "../data/api.js";
import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted } from "../format.js";
import { button, empty, loaded, pages, table } from "../parts/blocks.js";
import { text, visible } from "../parts/text.js";
import { askToCancelGroup } from "./queue_actions.js";

/** @import { Poll } from "../data/poll.js" */

/** The API lists groups in an arbitrary order, so only a page can be sorted. Most queues fit in one. */
const PAGE = 200;

/** @type {(a: TaskGroup, b: TaskGroup) => number} */
const byName = (a, b) => a.name.localeCompare(b.name, "en");

/** @param {string} path */
export function groupList(path) {
  const { page, buttons } = pages();
  /** @type {Poll<{ groups: TaskGroup[], next: string | null }>} */
  const poll = useRoute(at("tasks/groups", path), 2000, { query: { page, limit: PAGE } });
  /** @type {Poll<{ group_concurrency?: number }>} */
  const { data: settings } = useRoute(at("tasks/settings", path), 10_000);
  const limit =
    settings && `Each group can run ${counted(settings.group_concurrency ?? 1, "task")} at a time.`;
  /** @param {TaskGroup} group */
  const row = (group) => {
    const name = `Cancel waiting tasks of group ${visible(group.name, 80)}`;
    const cancel = button("Cancel waiting tasks", () => askToCancelGroup(path, group), { name });
    return {
      key: group.name,
      cells: [
        text(group.name, "mono"),
        count(group.running),
        count(group.waiting),
        group.waiting > 0 && cancel,
      ],
    };
  };
  return loaded(poll, ({ groups, next }) => [
    groups.length > 0
      ? [
          table(
            "task-groups",
            ["Group", "#In progress", "#Waiting", "!Action"],
            groups.toSorted(byName).map(row),
          ),
          limit && h("footer", {}, limit),
        ]
      : empty("No waiting or running task belongs to a group."),
    buttons(groups, next),
  ]);
}
