"""Runs an instance's whole life with the package `gantry_client` from openapi-python-client: python_client.py URL TOKEN"""

import io
import sys

from fixture import disk_content, wait_until
from gantry_client import AuthenticatedClient, models
from gantry_client.api.disks import grow_disk
from gantry_client.api.images import upload_image
from gantry_client.api.instances import (
    create_instance, delete_instance, get_instance, list_instances, migrate_instance, start_instance, stop_instance, update_instance,
)
from gantry_client.api.jobs import get_job
from gantry_client.api.snapshots import create_snapshot, revert_snapshot
from gantry_client.types import File

NAME = "python"
client = AuthenticatedClient(base_url=sys.argv[1], token=sys.argv[2], httpx_args={"trust_env": False})


def run_job(operation, *path, **options):
    answer = operation.sync(*path, client=client, **options)
    assert isinstance(answer, models.Submitted), answer
    job = wait_until("the job ends", lambda: (job := get_job.sync(answer.job, client=client)).ended and job)
    assert job.status is models.JobStatus.SUCCESS, job


run_job(upload_image, NAME, body=File(io.BytesIO(disk_content(NAME))))
new = models.NewInstance(name=NAME, os=f"image:{NAME}", memory_mib=32, node="node2.demo", disk_template="sharedfile",
                         disks=[models.NewDisk(size_mib=4)])
assert create_instance.sync(client=client, body=new, plan=True).ops[0].steps
run_job(create_instance, body=new)
assert create_instance.sync(client=client, body=new).pointer == "/name"
run_job(update_instance, NAME, body=models.InstancePatch(vcpus=2))
run_job(migrate_instance, NAME, body=models.Migration(node="node3.demo"))
run_job(stop_instance, NAME)
run_job(grow_disk, NAME, "0", body=models.DiskPatch(size_mib=8))
run_job(create_snapshot, NAME, body=models.NewSnapshot(name="before"))
run_job(revert_snapshot, NAME, "before")
run_job(start_instance, NAME)
instance = get_instance.sync(NAME, client=client)
assert (instance.vcpus, instance.node, instance.disks[0].size_mib) == (2, "node3.demo", 8), instance
assert list_instances.sync(client=client, search=NAME, status=models.InstanceStatus.RUNNING).items[0].uuid == instance.uuid
run_job(delete_instance, NAME)
assert get_instance.sync(NAME, client=client).status == 404
