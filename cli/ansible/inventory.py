#!/usr/bin/env python3
"""An inventory for Ansible with the running instances of a Gantry cluster. See docs/as-code.md."""

import json
import os
import re
import sys
import urllib.parse
import urllib.request


def list_instances():
    address, token = (os.environ.get(f"GANTRY_API_{name}") for name in ["ADDRESS", "TOKEN"])
    if not address or not token:
        sys.exit("set GANTRY_API_ADDRESS and GANTRY_API_TOKEN")
    query = {"status": "running", "limit": 500}
    while True:
        request = urllib.request.Request(f"{address.rstrip('/')}/3/instances?{urllib.parse.urlencode(query)}")
        request.add_unredirected_header("Authorization", f"Bearer {token}")
        with urllib.request.urlopen(request, timeout=60) as response:
            page = json.load(response)
        yield from page["items"]
        if not page["next"]:
            return
        query["after"] = page["next"]


inventory = {"_meta": {"hostvars": {}}}
for instance in list_instances():
    variables = {f"gantry_{name}": instance[name] for name in ["uuid", "node", "project", "vcpus", "memory_mib"]}
    if instance["addresses"]:
        variables["ansible_host"] = instance["addresses"][0]
    inventory["_meta"]["hostvars"][instance["name"]] = variables
    groups = ["gantry", f"node_{instance['node']}", *(f"tag_{tag}" for tag in instance["tags"])]
    for group in groups + ([f"project_{instance['project']}"] if instance["project"] else []):
        inventory.setdefault(re.sub(r"\W", "_", group), {"hosts": []})["hosts"].append(instance["name"])
print(json.dumps(inventory))
