# The script `build` unpacks the Debian packages as the sources. Their files are stripped and compressed already.
%bcond_with lab
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio
%global _buildhost localhost
%global clamp_mtime_to_source_date_epoch 1
%global use_source_date_epoch_as_buildtime 1

%define program() %{expand:
/usr/bin/%{1}
/usr/share/man/man1/%{1}*
/usr/share/bash-completion/completions/%{1}
/usr/share/zsh/site-functions/_%{1}
/usr/share/fish/vendor_completions.d/%{1}.fish
}

Name: redoubt
Version: %{redoubt_version}
Release: 1
Summary: Redis-compatible in-memory store with automatic failover
License: BSD-3-Clause
Group: Applications/Databases
Requires: redoubtctl >= %{version}
Requires: systemd
Requires(post): systemd
Requires(preun): systemd
Requires(postun): coreutils findutils systemd
# A host compares files when it takes a change of `redoubtctl deploy` back.
Requires: diffutils

%description
This package has the data node, the Sentinel, the agent that moves a virtual
IP address, their systemd units, and the manual. It starts no service, and an
upgrade restarts none.

%package -n redoubtctl
Summary: Operator's tool for deployments of Redoubt

%description -n redoubtctl
This tool sets up, checks, upgrades and backs up a deployment of Redoubt.

%package proxy
Summary: Proxy that hides Redoubt's failovers from an application
Requires(post): systemd
Requires(preun): systemd

%description proxy
The proxy runs beside an application, and follows the master for it.

%package lab
Summary: Fault scenarios and benchmarks for Redoubt
Requires: redoubt = %{version}

%description lab
The lab breaks deployments on one machine, and measures what clients notice.

%install
cp -a %{_sourcedir}/usr %{buildroot}
cd %{buildroot}/usr/share
rm -r lintian doc/*/changelog.gz
mv zsh/vendor-completions zsh/site-functions

%post
systemd-sysusers redoubt.conf || exit 1
systemd-tmpfiles --create redoubt.conf ||
    echo "Some owners or modes under /etc/redoubt were not set. Fix the cause, and run 'systemd-tmpfiles --create'." >&2
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%preun
# The argument is 0 for a removal. In one call systemd keeps the units' order, so a master can hand over first.
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl stop 'redoubt-node@*.service' redoubt-sentinel.service 'redoubt-vip-agent.*' 'redoubt-backup*' \
        'redoubt-archive*.service' || true
    # The agent's rules in the kernel would keep other programs from using the virtual IP until the next boot.
    [ ! -e /etc/redoubt/vip-hook.yaml ] || redoubt-vip-hook uninstall >/dev/null || true
fi

%postun
# The data, the logs, the files in /etc/redoubt and the users stay.
if [ "$1" = 0 ]; then
    find /etc/systemd/system -lname '*/lib/systemd/system/redoubt-*' ! -name 'redoubt-proxy@*' -delete
    rm -rf /var/lib/redoubt-deploy /var/lib/redoubt-rpms /etc/systemd/system/redoubt-.service.d/on-trial.conf
    rm -f /etc/systemd/system/redoubt-archive*.service.d/store.conf
    rmdir /etc/systemd/system/redoubt-archive*.service.d 2>/dev/null || true
fi
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%post proxy
systemd-sysusers redoubt-proxy.conf || exit 1
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%preun proxy
if [ "$1" = 0 ]; then
    [ ! -d /run/systemd/system ] || systemctl stop 'redoubt-proxy@*.service' || true
    find /etc/systemd/system -lname '*/lib/systemd/system/redoubt-proxy@.service' -delete || true
fi

%files
%program redoubt-node
%program redoubt-sentinel
%program redoubt-vip-hook
/usr/lib/systemd/system/*
%exclude /usr/lib/systemd/system/redoubt-proxy@.service
/usr/lib/sysusers.d/redoubt.conf
/usr/lib/tmpfiles.d/*
/usr/libexec/redoubt
/usr/share/doc/redoubt

%files -n redoubtctl
%program redoubtctl
%license /usr/share/doc/redoubtctl

%files proxy
%program redoubt-proxy
/usr/lib/systemd/system/redoubt-proxy@.service
/usr/lib/sysusers.d/redoubt-proxy.conf
%license /usr/share/doc/redoubt-proxy

%if %{with lab}
%files lab
%program redoubt-lab
/usr/share/doc/redoubt-lab
%endif

%changelog
* %{day} %{packager} - %{version}-1
- Built from the sources. Their history lists the changes.
