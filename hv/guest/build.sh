#!/bin/sh
# Builds tiny.img from tiny.S, or another guest of this directory: build.sh [NAME [FILE]]. Needs GNU
# binutils.
set -eu
here=$(dirname "$0")
name=${1:-tiny}
out=${2:-$here/$name.img}
object=$(mktemp)
trap 'rm -f "$object"' EXIT
as --32 -I "$here" -o "$object" "$here/$name.S"
ld -m elf_i386 -Ttext 0x7c00 -e _start --oformat binary -o "$out" "$object"
chmod 644 "$out"
