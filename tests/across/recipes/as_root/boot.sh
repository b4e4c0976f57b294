#!/bin/bash
# Becomes the systemd of the file system in $1. Run this as the first process of new namespaces.
#
# The host sees only its own cgroup and a few harmless devices. Of the kernel's settings, it can
# write only those of its own network.
set -eu
trap 'exit 77' ERR # the machine has refused a step
mount --bind "$1" "$1"
cd "$1"

mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sys sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 run run

mount -t tmpfs -o mode=755 dev dev
for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 pts dev/pts
ln -s pts/ptmx dev/ptmx

pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
dropped=-sys_time,-sys_module,-sys_rawio,-sys_boot,-syslog,-audit_control,-wake_alarm
exec env -i container=tests /usr/bin/setpriv --bounding-set $dropped /usr/lib/systemd/systemd
