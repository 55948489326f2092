// Serves dist/ on localhost with the answers of an invented cluster. It answers dry runs and streams of lines, and refuses every other change.
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname } from "node:path";
import { json } from "node:stream/consumers";

const DIST = new URL("../../../dist", import.meta.url).pathname;
const TYPES = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml" };
const POLICY =
  "default-src 'none'; script-src 'self'; connect-src 'self'; frame-src 'self'; img-src 'self' data:; style-src 'self'";

async function sendFile(path, response) {
  const file = /^\/(assets\/|frames\/|icon\.svg)/.test(path) ? path : "/index.html";
  const policy = file.startsWith("/frames/") ? `${POLICY} 'unsafe-inline'` : POLICY;
  const content = await readFile(DIST + file).catch(() => undefined);
  response.writeHead(content ? 200 : 404, {
    "content-type": TYPES[extname(file)] ?? "text/plain",
    "content-security-policy": policy,
  });
  response.end(content);
}

function find(answers, name) {
  const pattern = Object.keys(answers).find((key) => new RegExp(`^${key.replaceAll("*", "[^/]+")}$`).test(name));
  return answers[pattern] ?? answers["/vms"].find((vm) => name === `/vms/${vm.id}`);
}

/** The caller may change `answers` at any time, and announce that with `emit`. */
export async function serve(answers, port = 0) {
  const streams = new Set();
  const emit = (name, data) => {
    for (const stream of streams) stream.write(`event: ${name}\ndata: ${JSON.stringify(data)}\n\n`);
  };
  const cluster = { answers, emit, isSilent: false };
  const server = createServer(async (request, response) => {
    const { pathname, search, searchParams } = new URL(request.url, "http://localhost");
    if (!pathname.startsWith("/api/v1/")) return sendFile(pathname, response);
    if (cluster.isSilent) return;
    if (request.headers.accept === "text/event-stream") {
      response.writeHead(200, { "content-type": "text/event-stream" }).write(": open\n\n");
      streams.add(response);
      return response.on("close", () => streams.delete(response));
    }
    const path = pathname.slice("/api/v1".length);
    const name = searchParams.has("dry_run") || request.method !== "GET" ? `${request.method} ${path}` : path;
    let answer = cluster.answers[name + search] ?? find(cluster.answers, name);
    if (typeof answer === "function") answer = answer(await json(request));
    if (name === "/net/forwards" && searchParams.has("vm"))
      answer = answer?.filter(({ vms }) => vms.some((vm) => vm.name === searchParams.get("vm")));
    if (answer && (request.method === "GET" || searchParams.has("dry_run") || typeof answer === "string")) {
      return response.end(typeof answer === "string" ? answer : JSON.stringify(answer));
    }
    const problem = { code: "not_allowed", detail: "this cluster is invented, and cannot do that" };
    response.writeHead(path === "/session" ? 401 : 403).end(JSON.stringify(problem));
  });
  await new Promise((resolve) => server.listen(port, "127.0.0.1", resolve));
  const heartbeat = setInterval(() => cluster.isSilent || emit("heartbeat", { at: new Date().toISOString() }), 2000);
  return Object.assign(cluster, {
    origin: `http://127.0.0.1:${server.address().port}`,
    /** Ends a silence, and drops the requests that were left without an answer. */
    resume() {
      cluster.isSilent = false;
      server.closeAllConnections();
    },
    close() {
      clearInterval(heartbeat);
      server.closeAllConnections();
      server.close();
    },
  });
}
