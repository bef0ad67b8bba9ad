#!/bin/sh
# Builds the programs against a checkout of Atomix, runs each, then their tests. Usage: check.sh CHECKOUT. Ends with the first that fails.
set -eu
checkout=$(cd "$1" && pwd) here=$(cd "$(dirname "$0")" && pwd) work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$here"/. "$work"; cp "$checkout/Cargo.lock" "$work"; cd "$work"
sed -i "s#ATOMIX/#$checkout/#" Cargo.toml
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$checkout/target}"
for program in compat-orders compat-gateways; do cargo run --quiet --package $program; done
cargo test --quiet --package compat-orders
echo "all programs of this release compile and pass"
