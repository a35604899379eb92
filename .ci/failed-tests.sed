# Prints the names of the failed tests in the log of a step. It is a script for `sed -nE`.
# Rust
s/^test (.+) \.\.\. FAILED$/\1/p
# pytest, and the runner of the SDK for Java
s/^(FAILED|ERROR) ([^ ([]+(\[[^]]*\])?).*/\2/p
# unittest
s/^(FAIL|ERROR): ([^ ]+) \(.*/\2/p
# Go
s/^ *--- FAIL: ([^ ]+).*/\1/p
# Node.js
s/^ *✖ (.+) \([0-9.]+ms\)$/\1/p
s/^ *not ok [0-9]+ - (.+)/\1/p
