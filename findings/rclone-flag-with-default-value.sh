#!/bin/bash
# In rclone, a flag of a backend takes precedence over the configuration file. But rclone 1.73.3
# silently ignores a flag that has its default value. So with no_check_bucket = true in the file,
# `rclone mkdir --s3-no-check-bucket=false` succeeds and creates no bucket. A connection string works.
# This script shows the same with an option of the local backend.
#
# Output seen: flag "link", connection string ""
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/env" -c conda-forge rclone=1.73.3 >/dev/null
printf '[here]\ntype = local\ncopy_links = true\n' >rclone.conf
mkdir files
ln -s ../rclone.conf files/link

list() { env/bin/rclone -q --config rclone.conf lsf "$@"; }
output="flag \"$(list here:files --copy-links=false)\", connection string \"$(list here,copy_links=false:files)\""
echo "$output"
[[ $output == 'flag "link", connection string ""' ]]
