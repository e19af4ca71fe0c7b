#!/bin/sh
# Writes the tables and figures of docs/simulator/study.md anew.
#
#   simulations/study/run.sh [MESH]      MESH is the program (default: a release build)
set -eu
[ $# -eq 0 ] || MESH=$(realpath "$(command -v "$1")")
cd "$(dirname "$0")/../.."
target=${CARGO_TARGET_DIR:-target}
if [ $# -eq 0 ]; then
    cargo build --quiet --release --locked -p mesh-cli
    MESH=$(realpath "$target/release/mesh")
fi
tests/prepare/python
MESH=$MESH exec "$target/python/bin/python" -B simulations/study/study.py
