# Usage: install_files HOST FILE NAME [FILE NAME]...
install_files() {
    local host=root@$1 prepare="cd /etc/tenure" rename=""
    shift
    while [ $# -gt 0 ]; do
        scp "$1" "$host:/etc/tenure/$2.new" || return
        prepare+=" && chgrp tenure $2.new && chmod 640 $2.new"
        rename+=" && mv $2.new $2"
        shift 2
    done
    ssh "$host" "$prepare $rename && systemctl reload tenured"
}
