#!/usr/bin/env bash
# Lists the functions that nothing reaches, and those that only tests reach. The arguments are deadcode and its flags.
set -euo pipefail

# The simulator's functions are called from C, which deadcode does not see.
unreached=$("$@" -test ./... | sed '/^cuda\/sim\/[a-z0-9_]*\.go:/d')

# Without tests, the roots are the commands and the two examples of the Go API, as the files of one more command.
examples=$(mktemp -d .cache/examples.XXXXXX)
trap 'rm -r "$examples"' EXIT
for package in fsdp runner; do
	sed 's/^package .*/package main/' "$package/example_test.go" >"$examples/$package.go"
done
echo 'package main; func main() { ExampleEngine(); ExampleTrain() }' >"$examples/main.go"
test_support='^(internal/testutil|cuda/sim|cuda/witness|e2e)/|/(s3|hub|bundle)test/'
only_tests=$("$@" ./... "./$examples" | sed -E "\\,$test_support,d")

if [ -n "$unreached" ]; then
	printf 'unreachable functions:\n%s\n' "$unreached"
	exit 1
elif [ -n "$only_tests" ]; then
	printf 'functions that only tests reach; delete them, or move them to a test file or internal/testutil:\n%s\n' "$only_tests"
	exit 1
fi
