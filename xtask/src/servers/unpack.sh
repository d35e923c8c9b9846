#!/bin/bash
# Unpacks a package of another Debian suite, with the C library and the loader that it needs. Nothing of this machine is
# changed. The script of a server follows, which calls `unpack SUITE PACKAGE`.
#   bash SCRIPT FOLDER     afterwards FOLDER has the server
set -euo pipefail
folder=$(realpath -m "${1:?a folder}")
root="$folder/root"

unpack() {
    # Download from the mirror that this machine's apt already uses.
    local mirror home="$folder/apt" package
    mirror=$(apt-get indextargets --format '$(REPO_URI)' | grep -v security | sort -u | sed -n 1p)
    mkdir -p "$home"/{lists/partial,archives/partial,state} "$root"
    : > "$home/status"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" > "$home/sources.list"
    cat > "$home/apt.conf" <<CONF
Dir::State "$home/state";
Dir::State::lists "$home/lists";
Dir::State::status "$home/status";
Dir::Cache::archives "$home/archives";
Dir::Cache::pkgcache "";
Dir::Cache::srcpkgcache "";
Dir::Etc::sourcelist "$home/sources.list";
Dir::Etc::sourceparts "-";
APT::Sandbox::User "root";
APT::Install-Recommends "false";
Acquire::Languages "none";
CONF
    APT_CONFIG="$home/apt.conf" apt-get update -qq
    APT_CONFIG="$home/apt.conf" DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --download-only "$2"
    for package in "$home"/archives/*.deb; do
        # Skip Perl and its libraries, which only the package's helper scripts need.
        case ${package##*/} in perl* | libperl* | libgdbm* | libdb5*) continue ;; esac
        dpkg -x "$package" "$root"
    done
    rm -rf "$home"
    libraries="$root/usr/lib/$(uname -m)-linux-gnu"
    loader=$(find "$libraries" -maxdepth 1 -name 'ld-linux*' | sed -n 1p)
}

