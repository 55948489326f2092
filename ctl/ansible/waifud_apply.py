#!/usr/bin/python3
"""An Ansible module around `waifuctl apply`."""

import json

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: waifud_apply
short_description: Create, update and delete the VMs, templates and node labels of a waifud cluster
description: Runs C(waifuctl apply --yes). Supports check mode and diff.
options:
  documents:
    description: The documents, as in the files of C(waifuctl apply).
    type: list
    elements: dict
    required: true
  prune:
    description: Delete the VMs that have all these labels and are in no document. It implies C(prune_network).
    type: dict
  prune_network:
    description: Delete the rules and forwards that no document has, for the targets of those that one has.
    type: bool
    default: false
  confirm_losses:
    description: Allow changes that open a VM or a forward to more clients, or that take a VM's last backup schedule.
    type: bool
    default: false
  state:
    description: With C(absent), the VMs of the documents are deleted. They need only C(kind) and C(name).
    choices: [present, absent]
    default: present
"""


class QuietModule(AnsibleModule):
    def log(self, *_, **__):
        """Ansible would write the documents, with their user-data, to the system's log."""


def diff(step):
    name = f"{step['kind']}/{step['name']}"
    before, after = ({field["field"]: field[side] for field in step.get("fields", []) if side in field} for side in ("old", "new"))
    return {"before_header": name, "after_header": name, "before": before, "after": after or {"action": step["action"]}}


def delete(module, waifuctl):
    documents = module.params["documents"]
    if module.params["prune"] or any(document.get("kind") != "vm" or "name" not in document for document in documents):
        module.fail_json(msg="state: absent takes only documents with kind: vm and a name, and no prune")
    listed = json.loads(module.run_command([waifuctl, "list", "--output=json", "--consistency=linearizable"], check_rc=True)[1])
    # Only names that exist are passed on, so none is taken for a pattern.
    wanted = {str(document["name"]) for document in documents}
    names = [vm["name"] for vm in listed if vm["name"] in wanted and vm["phase"] == "live"]
    if names:
        module.run_command([waifuctl, "delete", "--yes", *(["--dry-run"] if module.check_mode else []), *names], check_rc=True)
    steps = [{"kind": "vm", "name": name, "action": "delete"} for name in names]
    module.exit_json(changed=bool(steps), steps=steps, diff=[diff(step) for step in steps], invocation={"module_args": {"state": "absent"}})


def main():
    options = {"documents": {"type": "list", "elements": "dict", "required": True}, "prune": {"type": "dict"}}
    options["state"] = {"choices": ["present", "absent"], "default": "present"}
    options.update({name: {"type": "bool", "default": False} for name in ("prune_network", "confirm_losses")})
    module = QuietModule(options, supports_check_mode=True)
    waifuctl = module.get_bin_path("waifuctl", required=True)
    if module.params["state"] == "absent":
        delete(module, waifuctl)
    command = [waifuctl, "apply", "--file=-", "--output=json", "--yes"]
    labels = [f"--label={key}={value}" for key, value in (module.params["prune"] or {}).items()]
    command += ["--prune", *labels] if labels or module.params["prune_network"] else []
    command += [] if module.params["confirm_losses"] else ["--refuse-losses"]
    command += ["--dry-run"] if module.check_mode else []
    status, output, errors = module.run_command(command, data=json.dumps(module.params["documents"], ensure_ascii=False))
    steps = json.loads(output or "[]")
    for step in steps:
        for note in step.get("notes", []):
            module.warn(f"{step['kind']} {step['name']}: {note}")
    changes = [step for step in steps if step["action"] not in ("unchanged", "left_out") and "error" not in step and "why" not in step]
    result = {"changed": bool(changes), "steps": steps, "diff": [diff(step) for step in changes]}
    # By default, Ansible adds the arguments to the result, which it prints and logs with -vvv.
    result["invocation"] = {"module_args": {"prune": module.params["prune"]}}
    if status != 0:
        reasons = [why for step in steps for why in step.get("why", [])]
        module.fail_json(msg="; ".join(reasons) or errors.strip(), rc=status, **result)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
