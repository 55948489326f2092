"""Reads the documents of one VM with clients that others wrote for EC2, and prints what they found as JSON.

clients.py URL

Both clients use the metadata address of the machine they run on, unless they are given another. So this program refuses
connections to any address but the one in URL.
"""

import json
import socket
import sys
from urllib.parse import urlsplit

from botocore.utils import InstanceMetadataRegionFetcher
from ec2_metadata import EC2Metadata

url = sys.argv[1]
service = (urlsplit(url).hostname, urlsplit(url).port)
connect = socket.socket.connect


def connect_to_service(self, address):
    if address != service:
        raise OSError(f"{address} is not the service under test")
    return connect(self, address)


socket.socket.connect = connect_to_service

ec2 = EC2Metadata()
ec2.service_url = f"{url}/latest/"
ec2.dynamic_url = f"{url}/latest/dynamic/"
ec2.metadata_url = f"{url}/latest/meta-data/"
ec2.userdata_url = f"{url}/latest/user-data/"
(card,) = ec2.network_interfaces.values()

found = {
    "botocore's region": InstanceMetadataRegionFetcher(timeout=10, base_url=f"{url}/").retrieve_region(),
    "region": ec2.region,
    "zone": ec2.availability_zone,
    "domain": ec2.domain,
    "partition": ec2.partition,
    "tags": dict(ec2.tags),
    "user-data": ec2.user_data.decode(),
    "keys": [key.openssh_key for key in ec2.public_keys.values()],
    "addresses": card.private_ipv4s,
    "groups": card.security_group_ids,
}
print(json.dumps(found))
