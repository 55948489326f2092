// A password for the console, as a part of a cloud-config.

/** bcrypt reads no more than this. */
const BYTES_MAX = 72;

/** Only the hash leaves the browser. cloud-init knows it by `$2y$`, but not by `$2b$`. @param {string} password */
export async function hashOf(password) {
  const { genSalt, hash } = await import("bcryptjs");
  return hash(
    password,
    (await genSalt(10)).replace("$2b$", () => "$2y$"),
  );
}

/** Throws if the two cannot be joined. @param {string} text the user's cloud-config @param {string} password @param {string} hash */
export function withPassword(text, password, hash) {
  if (!password) return text;
  if (new TextEncoder().encode(password).length > BYTES_MAX)
    throw new Error(`a password has at most ${BYTES_MAX} bytes`);
  const own = text.trim() ? text.replace(/\n?$/, "\n") : "#cloud-config\n";
  if (!/^#cloud-config\s/.test(own) || /^(password:|chpasswd:|\{|\.\.\.)/m.test(own))
    throw new Error("the password cannot be added to this user-data; empty the field, and set it there");
  if (/^users:/m.test(own) && !/(^\s*-|[[,])\s*["']?default\b/m.test(own))
    throw new Error("the password is for the default user; add default to the list users in the cloud-config");
  return `${own}password: "${hash}"\nchpasswd: {expire: false}\n`;
}
