// Recognizes a resource type by any of the names that users know it by.

/** The names of a type in the manual and in the clients, if they differ from its name in the API. */
const OTHER_NAMES = new Map([
  ["long", ["counter", "number"]],
  ["queue", ["task queue"]],
  ["journal", ["stream"]],
  ["ids", ["ID generator"]],
  ["bus", ["message bus"]],
  ["rate-limiter", ["limiter", "rate limit"]],
  ["election", ["leader election"]],
]);

/**
 * Ignores case, separators and plural endings.
 * @param {string} name
 */
const stem = (name) =>
  name
    .toLowerCase()
    .replace(/[\s_-]/g, "")
    .replace(/[es]+$/, "");

/**
 * Returns a function that tells whether `filter` names a type.
 * @param {string} filter
 * @returns {(kind: string) => boolean}
 */
export function kindMatcher(filter) {
  const wanted = stem(filter);
  // A catalog can have a million resources, but it has only a few types.
  /** @type {Map<string, boolean>} */
  const verdicts = new Map();
  return (kind) => {
    const isNamed =
      verdicts.get(kind) ?? [kind, ...(OTHER_NAMES.get(kind) ?? [])].some((name) => stem(name) === wanted);
    verdicts.set(kind, isNamed);
    return isNamed;
  };
}
