#!/bin/sh
# Checks the GitHub workflows with actionlint, which also runs ShellCheck on their commands.
set -eu
cd "$(dirname "$0")/.."
. scripts/environment.sh

scripts/install-deps.sh actionlint
PATH="$PATH:$TRICORD_CACHE/actionlint/bin:$TRICORD_CACHE/ruff/bin"
if command -v actionlint >/dev/null 2>&1; then
    actionlint .github/workflows/*.yml
else
    say "NOT CHECKED: the GitHub workflows; install actionlint or micromamba"
fi
