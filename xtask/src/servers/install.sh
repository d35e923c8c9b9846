#!/bin/sh
# Installs the Debian packages that the arguments name, and leaves none of their services running or enabled.
# The services of packages that were installed already stay as they are. A removed package counts as new.
set -eu

policy=/usr/sbin/policy-rc.d
created_policy=false

installed_packages() {
    dpkg-query --show --showformat '${db:Status-Status} ${binary:Package}\n' |
        awk '$1 != "config-files" && $1 != "not-installed" { print $2 }'
}

# Disables the service that this file defines, if it defines one. The service may also be running, because the machine
# may have a policy of its own that allows the start.
disable() {
    name=${1##*/}
    case ${1#/usr} in
    /etc/init.d/*)
        update-rc.d "$name" disable || status=1
        "$created_policy" || service "$name" stop >/dev/null 2>&1 || true
        ;;
    /lib/systemd/system/*/* | *@.*) ;;
    /lib/systemd/system/*.service | /lib/systemd/system/*.socket | /lib/systemd/system/*.timer)
        # Debian's helper works without systemd, and remembers the choice when the package is upgraded.
        DPKG_MAINTSCRIPT_PACKAGE=$package deb-systemd-helper disable "$name" || status=1
        [ ! -d /run/systemd/system ] || systemctl stop "$name"
        ;;
    esac
}

# This function also runs after a failure or an interruption, when some of the packages may be installed.
finish() {
    status=$?
    set +e
    for package in $(installed_packages | grep --invert-match --line-regexp --fixed-strings "$before"); do
        for file in $(dpkg-query --listfiles "$package" | grep -e ^/etc/init.d/ -e /lib/systemd/system/); do
            disable "$file"
        done
    done
    ! "$created_policy" || rm -f "$policy"
    exit "$status"
}

before=$(installed_packages)
trap finish EXIT
trap 'exit 1' HUP INT TERM

# This file is Debian's way to keep a package from starting its service.
if [ ! -e "$policy" ]; then
    created_policy=true
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod 755 "$policy"
fi

# After an installation, Ubuntu's needrestart would restart every service that uses an outdated library.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
apt-get update -qq
# Without --no-remove, installing MariaDB would remove a MySQL server, with which it conflicts.
apt-get install -y -qq --no-install-recommends --no-remove --no-upgrade -o Dpkg::Use-Pty=0 "$@"
