# shellcheck shell=sh
# Validates each replica's new configuration with the new image.

# Succeeds if an error concerns a missing file that the replica may have although this Job does not.
may_exist_later() {
    for directory in $UNCHECKED_PATHS; do
        case $1 in *"$directory"*"No such file"*) return 0 ;; esac
    done
    return 1
}

for id in $NODE_IDS; do
    if output=$(tenured check-config --config "/etc/tenure/config/$NAME-$id.toml" 2>&1); then
        echo "$output"
    elif may_exist_later "$output"; then
        echo "Warning: the files of replica $id were not checked: $output"
    else
        echo "$output"
        reject "replica $id could not start. Correct the values or the Secrets, and retry."
    fi
done
