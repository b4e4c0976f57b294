#!/bin/bash
# Builds the host's file system in ./root from Debian's packages, and leaves the two base images as
# archives in its /images. Run this in namespaces of its own, so that no mount outlives it.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 TMPDIR=/tmp

add() {
    chroot root apt-get install -qq -y --no-install-recommends "$@"
    chroot root apt-get clean
}
archive() { tar -C root --one-file-system --exclude=./var/lib/apt/lists -cf "images/$1.tar" .; }

# With this variable, debootstrap takes the devices of /dev as they are.
container=lxc debootstrap --variant=minbase trixie root
mount -t proc -o ro proc root/proc
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d # no package starts its service
chmod +x root/usr/sbin/policy-rc.d
echo force-unsafe-io >root/etc/dpkg/dpkg.cfg.d/fast
chroot root apt-get update -qq
mkdir images

# Like python:3.15-slim, this has no libpq. Its pip finds packages without a network.
add tzdata netbase
mv python root/opt/python
ln -s /opt/python/bin/{python,python3,pip} root/usr/local/bin
mv packages root/packages
printf '[global]\nno-index = true\nfind-links = /packages\n' >root/etc/pip.conf
archive python

mkdir -p root/etc/postgresql-common
echo 'create_main_cluster = false' >root/etc/postgresql-common/createcluster.conf
add postgresql
install "$(dirname "$0")/postgres.sh" root/usr/local/bin/postgres.sh
archive postgres

add systemd dbus iproute2 procps curl podman podman-compose crun netavark aardvark-dns nftables
mv images root/images
