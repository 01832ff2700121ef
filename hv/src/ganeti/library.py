"""Calls the library of the installed Ganeti 3.0 or 3.1. library.rs appends the call of `main`."""

import glob
import json
import logging
import os
import subprocess
import sys

sys.path.insert(0, "/etc/ganeti/share")
os.environ["PATH"] = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
os.umask(0o077)
logging.basicConfig(level=logging.ERROR)

from ganeti import constants, errors, hypervisor, objects, pathutils, serializer, ssconf, utils


def node_parameters(kind):
    """Returns the parameters that suffice to find and to stop a guest."""
    parameters = dict(constants.HVC_DEFAULTS[kind])
    if "xen_cmd" in parameters:
        parameters["xen_cmd"] = ssconf.SimpleStore().GetHvparamsForHypervisor(kind)["xen_cmd"]
    return parameters


def open_hypervisor(kind):
    # Only a start of Ganeti's daemons creates these after a boot.
    if not os.path.isdir(pathutils.DISK_LINKS_DIR):
        subprocess.run([os.path.dirname(pathutils.DAEMON_UTIL) + "/ensure-dirs"], check=True, stdout=sys.stderr)
    return hypervisor.GetHypervisor(kind)


def make_instance(guest, **fields):
    fields.setdefault("hvparams", node_parameters(guest["hypervisor"]))
    return objects.Instance(name=guest["name"], uuid=guest["instance"], hypervisor=guest["hypervisor"], **fields)


def list_guests(kinds):
    return [name for kind in kinds for name in open_hypervisor(kind).ListInstances(hvparams=node_parameters(kind))]


def stop(guest, force):
    open_hypervisor(guest["hypervisor"]).StopInstance(make_instance(guest), force=force, timeout=None if force else 5)


def disk_link(guest, index):
    return os.path.join(pathutils.DISK_LINKS_DIR, f"{guest['name']}{constants.DISK_SEPARATOR}{index}")


def clean_up(guest):
    open_hypervisor(guest["hypervisor"]).CleanupInstance(guest["name"])
    for link in glob.glob(disk_link(guest, "*")):
        os.remove(link)


def make_nic(nic):
    made = objects.NIC(**{key: nic.get(key) for key in ("uuid", "mac", "ip", "name", "network", "nicparams")})
    if variables := nic["variables"]:
        keys = {"network": "SUBNET", "network6": "SUBNET6"}
        keys.update((key, key.upper()) for key in ("name", "uuid", "gateway", "gateway6", "mac_prefix"))
        made.netinfo = {key: variables.get("NETWORK_" + variable) for key, variable in keys.items()}
        made.netinfo["tags"] = variables["NETWORK_TAGS"].split()
    return made


def link_disk(guest, disk):
    link = disk_link(guest, disk["index"])
    utils.RemoveFile(link)
    os.symlink(disk["path"], link)
    fields = {key: disk[key] for key in ("uuid", "size", "mode", "logical_id")}
    made = objects.Disk(dev_type=disk["template"], iv_name=f"disk/{disk['index']}", params={}, children=[], **fields)
    return made, link, None


def accept(guest, socket):
    """Starts a paused QEMU that waits for the guest's memory on a Unix socket."""
    kvm = open_hypervisor("kvm")
    hvparams = {name: guest["hvparams"].get(name, value) for name, value in node_parameters("kvm").items()}
    nics = [make_nic(nic) for nic in guest["nics"]]
    disks = [link_disk(guest, disk) for disk in guest["disks"]]
    beparams = {"maxmem": guest["memory"], "minmem": guest["memory"], "vcpus": guest["vcpus"]}
    instance = make_instance(
        guest, hvparams=hvparams, beparams=beparams, nics=nics, network_port=guest["network_port"], tags=set(guest["tags"])
    )

    help_text = kvm._GetKVMOutput(hvparams["kvm_path"], kvm._KVMOPT_HELP)
    runtime = kvm._GenerateKVMRuntime(instance, disks, False, help_text)
    # Ganeti has given out the addresses of a new start. The guest has to keep its own.
    for made, device in zip(nics + [disk for disk, _, _ in disks], guest["nics"] + guest["disks"]):
        made.hvinfo.update((key, value) for key, value in device["hvinfo"].items() if value is not None)
    kvm._SaveKVMRuntime(instance, runtime)

    run_qemu = kvm._RunKVMCmd

    def run_paused(name, command, *descriptors):
        command[command.index("-incoming") + 1] = "unix:" + socket
        run_qemu(name, command + ["-S"], *descriptors)

    kvm._RunKVMCmd = run_paused
    # That daemon would take the QMP socket that Gantry needs. The balloon arrives with the guest.
    kvm._StartKvmd = lambda *_: None
    kvm._InstanceStartupMemory = lambda *_: guest["memory"]
    kvm._ExecuteKVMRuntime(instance, runtime, help_text, incoming=("", 0))


def route(guest, tags):
    """Connects the routed NICs, which `accept` has left out."""
    kvm = open_hypervisor("kvm")
    instance = make_instance(guest, tags=set(tags))
    for index, nic in enumerate(json.loads(kvm._ReadKVMRuntime(instance.name))[1]):
        if nic["nicparams"]["mode"] == "routed":
            tap = utils.ReadFile(kvm._InstanceNICFile(instance.name, index))
            kvm._ConfigureNIC(instance, index, objects.NIC.FromDict(nic), tap)


def check_config(path):
    config = objects.ConfigData.FromDict(serializer.LoadJson(utils.ReadFile(path)))
    cluster = config.cluster
    levels = [("the cluster", kind, cluster.GetHVDefaults(kind)) for kind in cluster.enabled_hypervisors]
    for instance in config.instances.values():
        levels.append((f"instance {instance.name}", instance.hypervisor, cluster.FillHV(instance)))
    problems = []
    for subject, kind, hvparams in levels:
        try:
            utils.ForceDictType(hvparams, constants.HVS_PARAMETER_TYPES)
            hypervisor.GetHypervisorClass(kind).CheckParameterSyntax(hvparams)
        except errors.GenericError as error:
            problems.append(f"{subject}: {error}")
    return problems


def main(request):
    [(function, arguments)] = json.loads(request).items()
    try:
        print(json.dumps(globals()[function](**arguments)))
    except errors.GenericError as error:
        sys.exit(str(error))
