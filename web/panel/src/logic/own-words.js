// The server writes its problems for waifuctl and the API. A form shows them with the labels of its own fields.

/** An option of waifuctl, with its placeholder. */
const OPTION = /(?<![\w-])--([a-z][a-z-]*)(?: [A-Z]{2,}\b)?/g;

/**
 * @param {Problem} problem @param {readonly Pick<Field, "name" | "label" | "option">[]} fields
 * @param {string} [command] of waifuctl, if it does what the form does
 * @returns {Problem}
 */
export function inWordsOf(problem, fields, command) {
  /** @param {string} word */
  const named = (word) => fields.find(({ name, option }) => word === option || word.replaceAll("-", "_") === name);
  let { detail } = problem;
  const errors = problem.errors?.map((error) => {
    const own = error.field.split(/\W+/).map(named).findLast(Boolean);
    if (own) detail = detail.replace(`${error.field}: `, () => `“${own.label}”: `);
    return { ...error, field: own?.name ?? error.field };
  });

  /** A command stays as it is. A clause is dropped if the form has no field for its option. @param {string} text */
  function clause(text) {
    const bare = command ? text.replace(`${command} --`, "--") : text;
    if (/\bwaifu(ctl|d) /.test(bare)) return text;
    if ([...bare.matchAll(OPTION)].some(([, word]) => !named(word))) return "";
    return bare
      .replace(/^(--[a-z-]+) (\S+)$/, "enter $2 in $1")
      .replace(OPTION, (_, word) => `the field “${named(word)?.label}”`);
  }
  /** The first clause stays in any case, because the others depend on it. @param {string} text */
  const reworded = (text) =>
    text
      .split(/(?=; |, or )/)
      .map((part, at) => clause(part) || (at ? "" : part))
      .join("");
  return { ...problem, errors, detail, remedy: problem.remedy && reworded(problem.remedy) };
}
