// Requests whose answer has one JSON value a line: commands in a guest, and work on an app.
import { request } from "./client.js";

/** The values of an answer, as they arrive. @param {string} method @param {string} path @param {object} body @param {AbortSignal} [signal] */
export async function* stream(method, path, body, signal) {
  const headers = { "content-type": "application/json" };
  const response = await request(path, { method, headers, body: JSON.stringify(body), signal });
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  // The callers report an answer without its last line, and a broken connection is one.
  const next = () => reader.read().catch(() => ({ done: true, value: "" }));
  let rest = "";
  for (let part = await next(); !part.done; part = await next()) {
    const rows = (rest + part.value).split("\n");
    rest = rows.pop() ?? "";
    yield* rows.filter(Boolean).map((row) => JSON.parse(row));
  }
}

/**
 * Runs a command in a guest, and tells how it ended.
 * @param {Vm} vm @param {string[]} command @param {(text: string, from: "stdout" | "stderr") => void} onOutput
 * @param {AbortSignal} [signal] @returns {Promise<{code?: number, end: string}>}
 */
export async function exec(vm, command, onOutput, signal) {
  const decoders = { stdout: new TextDecoder(), stderr: new TextDecoder() };
  /** @type {AsyncGenerator<Api.ExecOutput>} */
  const lines = stream("POST", `/vms/${vm.id}/exec`, { command }, signal);
  for await (const line of lines) {
    if (line.type === "exited") return { code: line.code, end: `It ended with the exit code ${line.code}.` };
    if (line.type === "lost") return { end: `It may still run: ${line.detail}.` };
    if (line.type !== "stdout" && line.type !== "stderr") continue;
    const bytes = Uint8Array.from(atob(line.data), (byte) => byte.charCodeAt(0));
    onOutput(decoders[line.type].decode(bytes, { stream: true }), line.type);
  }
  signal?.throwIfAborted();
  return { end: "The connection was closed before it ended." };
}
