# packaging/rpm stages the files and defines gantry_version and gantry_work.

# The program is packed as it was built and tested.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name:       gantry
Version:    %{gantry_version}
Release:    1
Summary:    Manager for clusters of virtual machines
License:    Apache-2.0 AND MIT AND BSD-2-Clause AND BSD-3-Clause AND ISC AND MPL-2.0 AND Unicode-3.0 AND Zlib AND 0BSD
# Distributions name these packages differently, but put the programs in the same places.
Recommends: /usr/bin/qemu-system-x86_64 /usr/bin/qemu-img /usr/bin/ssh
Recommends: ca-certificates conntrack-tools dnsmasq lvm2 nftables swtpm
Suggests:   gantry-ganeti-commands

%description
Gantry runs virtual machines on a cluster of ordinary machines. It moves
running guests between them, restarts them when one fails, and backs them up.

The daemon is not started before this machine belongs to a cluster.

%package ganeti-commands
Summary:    Ganeti's command names for Gantry
Requires:   gantry = %{version}-%{release}
Conflicts:  ganeti

%description ganeti-commands
Provides gnt-instance, hbal and the other commands of Ganeti as links to
Gantry, with their manual pages and shell completions.

%install
cp -a %{gantry_work}/gantry/. %{gantry_work}/commands/. %{buildroot}

# The first argument is the number of versions that are installed afterwards. No script touches
# /var/lib/gantry, and guests keep running.
%post
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    [ "$1" = 1 ] || systemctl try-restart gantry.service gantry-gateway.service || true
fi

%preun
# With a copy in /usr/local, the services run that one.
if [ "$1" = 0 ] && [ -d /run/systemd/system ] && [ ! -e /usr/local/share/gantry/installed-files ]; then
    systemctl disable --now gantry-gateway.service gantry.service || true
fi

%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%files -f %{gantry_work}/gantry.files
/usr/share/gantry
%doc /usr/share/doc/gantry
%license /usr/share/licenses/gantry

%files ganeti-commands -f %{gantry_work}/commands.files
