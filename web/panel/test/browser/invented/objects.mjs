// Some kinds of objects of the invented cluster, with fewer fields than the real ones.

const text = (description) => ({ type: ["string", "null"], description });

export const inventKind = (kind, title, properties, others = {}) => ({
  kind,
  title,
  keys: [],
  secrets: [],
  texts: [],
  may_read: true,
  may_change: true,
  is_given: false,
  is_exclusive: false,
  schema: { description: `The settings of the kind \`${kind}\`.`, properties },
  fields: Object.keys(properties),
  ...others,
});

export function inventObjects() {
  const object = (name, spec, secrets = [], status = {}) => ({ name, revision: "1", spec, secrets, status });
  const disk = { type: ["integer", "null"], description: "The disks may add up to so many times the capacity." };
  const cluster = object("default", { time_zone: "Europe/Berlin" });
  const node = object("yuzu", { name: "yuzu", overcommit_disk: 2 });
  return {
    "/objects": [
      inventKind("cluster", "Cluster", { time_zone: text("The zone of schedules.") }, { is_given: true }),
      inventKind(
        "node",
        "Nodes",
        { name: text("Its name."), overcommit_disk: disk },
        { keys: ["name"], is_given: true },
      ),
      inventKind("alerts", "Alerts", { webhook: text("A URL that gets a POST with JSON.") }, { secrets: ["webhook"] }),
      inventKind("heartbeat", "Heartbeat", { url: text("It gets a GET every minute.") }, { secrets: ["url"] }),
    ],
    "/objects/cluster": [cluster],
    "/objects/cluster/default": cluster,
    "/objects/node": [node],
    "/objects/node/yuzu": node,
    "/objects/alerts": [object("default", {}, ["webhook"], { webhook: "https://chat.example.org" })],
    "/objects/heartbeat": [],
  };
}
