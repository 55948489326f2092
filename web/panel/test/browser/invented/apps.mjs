// The app of the invented cluster, and the lines with which its guest answers.

const GIB = 2 ** 30;
const COMPOSE = `services:
  web:
    image: ghcr.io/example/paperless:2
    ports: [8000:8000]
  db:
    image: postgres:18
`;
const LOGS = `db-1   | LOG:  database system is ready to accept connections
web-1  | \x1b[32mINFO\x1b[0m Listening on port 8000
`;

export const FILES = { files: { "compose.yaml": COMPOSE, ".env": "TZ=UTC\r\n" }, origin: "laptop:/home/ana/paperless" };

/** An answer with one value a line, after an empty one. */
export const linesOf = (...values) => `\n${values.map((value) => `${JSON.stringify(value)}\n`).join("")}`;

export const printed = (text, code = 0) =>
  linesOf({ type: "stdout", data: Buffer.from(text).toString("base64") }, { type: "exited", code });

export function inventApp(vms, ago) {
  const vm = vms.find(({ name }) => name === "paperless");
  vm.status.app = { state: "healthy" };
  vm.update_at = "sun 04:00";
  const service = (name, image, state, ports) => ({ name, image, state, ports, since: ago(3000), restarts: 0 });
  const plan = { changes: ["file compose.yaml", "service web"], ports: ["8000/tcp"], warnings: ["TZ is not used"] };
  return {
    [`/vms/${vm.id}/app`]: {
      health: vm.status.app,
      services: [
        service("db", "postgres:18", "running", []),
        service("web", "ghcr.io/example/paperless:2", "healthy", ["8000:8000/tcp"]),
      ],
      disk_size: 20 * GIB,
      disk_free: 13 * GIB,
      outside: [],
      update: { at: ago(3000), phase: "done", snapshot: "before-1" },
    },
    [`POST /vms/${vm.id}/exec`]: ({ command }) =>
      printed(command[1] === "files" ? JSON.stringify({ ...FILES, left_out: [] }) : LOGS),
    [`POST /vms/${vm.id}/app`]: linesOf({ type: "checked", plan }, { type: "done", text: "the stack is healthy" }),
  };
}
