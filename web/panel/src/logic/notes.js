// Finds the server's remarks on a cloud-config in its warnings and problems, with their lines.

/** @typedef {{line?: number, message: string, isError: boolean, fix?: {from: string, to: string}}} Note */

/** @param {string} text @param {boolean} isError @returns {Note} */
function note(text, isError) {
  const [, line, message] = /^(?:user_data: )?(?:line (\d+)(?:, column \d+)?: )?(.*)$/s.exec(text) ?? [];
  const meant = /`([^`]+)`; did you mean `([^`]+)`\?/.exec(message);
  return {
    line: line ? Number(line) : undefined,
    message,
    isError,
    fix: meant ? { from: meant[1], to: meant[2] } : undefined,
  };
}

/** @param {string} warning */
export const isAboutUserData = (warning) => warning.startsWith("user_data: ");

/** @param {readonly string[]} warnings @param {Problem} [problem] @returns {Note[]} */
export function userDataNotes(warnings, problem) {
  const errors = (problem?.errors ?? []).filter(({ field }) => field === "user_data");
  return [
    ...errors.map(({ message }) => note(message, true)),
    ...warnings.filter(isAboutUserData).map((text) => note(text, false)),
  ];
}
