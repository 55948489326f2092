// How safe the invented VMs are, and the safety rules.
import { inventKind } from "./objects.mjs";

function inventLine({ id, name, node, status: { replica, protection, silent } }, backup) {
  const line = { vm: name, id, node, state: "safe", automatic: protection?.protected ?? false, backup };
  if (backup.newest) Object.assign(line, { survives_in: "backup", loses_since: backup.newest.created_at });
  if (replica?.at) Object.assign(line, { survives_in: "replica", loses_since: replica.at, starts_on: replica.node });
  const lacks = (state, why, to_do) => ({ ...line, state, why, to_do });
  const remedy = `bring ${node} back, or: waifuctl ${replica ? "failover" : "backup restore"} ${name}`;
  if (silent) return lacks("short", `its node ${node} does not answer`, remedy);
  if (backup.failure)
    return lacks(
      "short",
      `its last backup has failed: ${backup.failure}`,
      `mend that; then: waifuctl backup create ${name}`,
    );
  if (replica && !replica.at) return lacks("healing", `its replica on ${replica.node} has no complete copy yet`);
  if (backup.every) return line;
  return lacks("none", "it has no backup schedule", "waifuctl safety set --all --backup-at 03:00 --keep 7d,4w");
}

export const inventLines = (vms, statuses) =>
  vms.map((vm) =>
    inventLine(
      vm,
      statuses.find((status) => status.vm === vm.name),
    ),
  );

/** Adds to the answers of a cluster, and returns them. */
export function withSafety(answers, ago) {
  const vmOf = (name) => answers["/vms"].find((vm) => vm.name === name);
  vmOf("shop-web-1").max_loss = "3h";
  vmOf("shop-web-1").status.origins = { by_rule: ["replica_every", "failover", "max_loss"] };
  vmOf("shop-web-2").status.origins = { off: ["replica_every", "failover"] };
  vmOf("paperless").status.origins = { awaited_replica: 300 };
  vmOf("build-x86-2").status.origins = { by_rule: ["replica_every"], replica_ends_at: ago(-330) };
  const text = (description) => ({ type: ["string", "null"], description });
  const properties = {
    labels: { type: ["object", "null"], additionalProperties: { type: "string" } },
    all: { type: ["boolean", "null"], description: "It is for all VMs, also later ones." },
    replica: text("They get a replica, with this time between two rounds."),
    failover: text("With `automatic`, another node starts them when theirs is lost."),
    max_loss: text("The most writes that an automatic failover to a replica may lose."),
  };
  answers["/objects"].push(inventKind("safety_rule", "Safety rules", properties, { keys: ["labels", "all"] }));
  const spec = { labels: { env: "prod" }, replica: "1h", failover: "automatic", max_loss: "3h" };
  const change = { fields: [], notes: ["the new replicas need 240 GiB"], losses: [] };
  return Object.assign(answers, {
    "/safety": inventLines(answers["/vms"], answers["/backup-status"]),
    "/objects/safety_rule": [{ name: "env=prod", revision: "1", spec, secrets: [], status: {} }],
    "POST /objects/safety_rule": { changes: [{ ...change, name: "@all", action: "create", revision: "" }] },
    "PUT /objects/safety_rule/*": { ...change, name: "env=prod", action: "update", revision: "1" },
  });
}
