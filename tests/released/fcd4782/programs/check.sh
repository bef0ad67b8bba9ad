#!/bin/sh
# Builds the programs against a checkout of Atomix, and runs them. Usage: check.sh CHECKOUT. Ends with the first that fails.
set -eu
checkout=$(cd "$1" && pwd) here=$(cd "$(dirname "$0")" && pwd) work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$here"/. "$work"; cp "$checkout/Cargo.lock" "$work"; cd "$work"
sed -i "s#ATOMIX/#$checkout/#" Cargo.toml
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$checkout/target}"
cargo run --quiet --package compat-harbor
echo "all programs of this release compile and pass"
