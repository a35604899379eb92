# The tests that follow the manual source this file. It extracts the commands from the pages.
# shellcheck shell=bash

# manual_blocks PAGE[#HEADING[#NUMBER]] prints the blocks that are marked `sh`: all of a page, those below a heading up
# to the next one, or one of those. Before each block, it prints a call of manual_block with the place of the block.
manual_blocks() {
    local page heading number
    IFS='#' read -r page heading number <<<"$1"
    # A block in a list is indented. It loses that indentation, as it does when a reader copies it.
    awk -v heading="$heading" -v number="$number" '
        !open && sub(/^#+ /, "") { current = $0; next }
        /^ *```/ {
            open = !open
            run = open && $1 == "```sh" && (heading == "" || heading == current)
            if (run && number != "" && ++seen != number) run = 0
            margin = index($0, "`")
            if (run) { found++; print "manual_block " FILENAME ":" FNR }
            next
        }
        run { print substr($0, margin) }
        END { exit open || !found }
    ' "$page" || {
        echo "$1 has no block that is marked sh, or a block that does not end" >&2
        return 1
    }
}

# Announces a block, and records it for the report of a failure.
manual_block() { echo "$1" >/run/manual-block && printf '\n--- [%3ds] %s\n' "$SECONDS" "$1"; }
