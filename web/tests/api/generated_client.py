"""Uses a client that openapi-python-client has generated from waifud's OpenAPI document against a running node.

Arguments: the directory with the generated package `generated`, and the node's URL. The test `generated_client_works`
starts the node and this program.
"""

import sys

sys.path.insert(0, sys.argv[1])

from generated import Client
from generated.api.cluster import status
from generated.api.nodes import list_nodes, show_node
from generated.api.vms import create_vm, delete_vm, list_vms, show_vm, update_vm
from generated.models import Node, Problem, Vm, VmCreate, VmCreated, VmUpdate
from generated.types import UNSET

client = Client(base_url=sys.argv[2], raise_on_unexpected_status=True)

created = create_vm.sync(client=client, body=VmCreate(template="tiny", name="web-1", description="by a program"))
assert isinstance(created, VmCreated), created
shown = show_vm.sync_detailed("web-1", client=client)
assert isinstance(shown.parsed, Vm) and shown.parsed.id == created.vm.id, shown
assert shown.parsed.description == "by a program" and shown.parsed.status.since is None, shown.parsed
etag = shown.headers["etag"]
assert show_vm.sync_detailed("web-1", client=client, if_none_match=etag).status_code == 304

changed = update_vm.sync_detailed("web-1", client=client, body=VmUpdate(cpus=2), if_match=etag)
assert changed.status_code == 200 and changed.parsed.cpus == 2, changed
stale = update_vm.sync_detailed("web-1", client=client, body=VmUpdate(cpus=3), if_match=etag)
assert stale.status_code == 412 and isinstance(stale.parsed, Problem), stale
wrong = create_vm.sync(client=client, body=VmCreate(template="tiny", cpus=-1))
assert isinstance(wrong, Problem) and [error.field for error in wrong.errors] == ["cpus"], wrong

assert [vm.name for vm in list_vms.sync(client=client)] == ["web-1"]
nodes = list_nodes.sync(client=client)
node = show_node.sync(nodes[0].name, client=client)
assert isinstance(node, Node) and node.vms == 1 and node.needs_version is UNSET, node
assert status.sync(client=client).answered_by == node.name
assert delete_vm.sync_detailed("web-1", client=client).status_code == 202
