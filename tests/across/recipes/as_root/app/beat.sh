#!/bin/sh
# A program for otpy lead. The lock on the file $1 shows whether another copy still runs.
exec 9>"$1"
flock --nonblock 9 || echo "two at once"
trap 'echo "ends cleanly"; exit' TERM
echo works
while :; do sleep 0.1; done
