# The steps of maintenance-test.sh, which runs this file on the machine admin. Only `follow` changes the cluster as an
# operator would. The rest plays the clients, and checks the results.
# shellcheck shell=bash disable=SC2029 # The arguments of ssh are meant to expand here.

set -o errtrace
replicas=(tenure-1 tenure-2 tenure-3)
leases=(first second third)
certificates=operations/certificates.md
audit=/var/log/tenure/audit.json
declare -A tokens=()

say() { printf '=== [%3ds] %s\n' "$SECONDS" "$*"; }
fail() {
    say "FAILED: $*"
    journalctl --quiet --unit 'holder-*' --lines 20
    exit 1
}

# within SECONDS WHAT COMMAND... repeats the command until it succeeds. Its last output stays in /run/last.
within() {
    local end=$((SECONDS + $1))
    until "${@:3}" >/run/last 2>&1; do
        [ "$SECONDS" -lt "$end" ] || { cat /run/last; fail "$2"; }
        sleep 0.3
    done
}
must() { within 0 "$@"; }

# follow PAGE[#HEADING[#NUMBER]] runs blocks of the manual in this shell.
follow() {
    (cd /run/manual && manual_blocks "docs/$1") >/run/blocks
    # shellcheck source=/dev/null
    . /run/blocks
}

# says TEXT COMMAND... succeeds if the output of the command has the text, whatever its exit code is.
says() { { "${@:2}" 2>&1 || true; } | tee /dev/fd/2 | grep -F -- "$1" >/dev/null; }
not() { ! "$@"; }
main_pid() { command ssh "root@$1" systemctl show --value --property MainPID "$2"; }

# give_holders FILE NAME replaces one of the holders' credentials.
give_holders() { install -o consumer -m 600 "$1" /etc/consumer/new && mv /etc/consumer/new "/etc/consumer/$2"; }
issue_to_holders() {
    tenured cert user --cluster prod consumer
    give_holders tenure-ca/user-consumer.key user-consumer.key
    give_holders tenure-ca/user-consumer.pem user-consumer.pem
}

# start_holder NAME LEASE starts the unit of locks-and-cron.md, for another lease.
start_holder() {
    # shellcheck disable=SC2016 # The backticks are Markdown.
    sed -n '/^```ini$/,/^```$/{/^```/!p}' /run/manual/docs/locks-and-cron.md |
        sed "s/tenure exec consumer/tenure exec $2/" >"/etc/systemd/system/holder-$1.service"
    systemctl daemon-reload
    systemctl start "holder-$1"
}

# held LEASE FIELD prints a field of a lease, and fails unless the lease is held.
held() { tenure get lease "$1" -o json | jq -er ".status | select(.state == \"HELD\") | .$2"; }
has_renewed() { held "$1" renewTime >/run/renewed && [ "$(cat /run/renewed)" != "$2" ]; }

# Waits until every holder has renewed, which shows that the cluster still accepts it.
await_renewals() {
    local lease
    local -A before=()
    for lease in "${leases[@]}"; do
        within 60 "nobody holds $lease" held "$lease" renewTime
        before[$lease]=$(cat /run/last)
    done
    for lease in "${leases[@]}"; do within 60 "$lease is not renewed" has_renewed "$lease" "${before[$lease]}"; done
}

note_tokens() {
    local lease
    await_renewals
    for lease in "${leases[@]}"; do tokens[$lease]=$(held "$lease" token); done
}

# conclude WHAT demands that no lease was lost and no file was rejected, and that the cluster starts from a standstill.
conclude() {
    local lease host
    await_renewals
    for lease in "${leases[@]}"; do
        [ "$(held "$lease" token)" = "${tokens[$lease]}" ] || fail "$lease was lost during $1"
    done
    for host in "${replicas[@]}"; do within 30 "$host has rejected a file during $1" rejects "$host" 0; done
    for host in "${replicas[@]}"; do ssh "root@$host" systemctl stop tenured; done
    for host in "${replicas[@]}"; do must "$host does not start after $1" ssh "root@$host" systemctl start tenured; done
    within 120 "the cluster is not healthy after $1" tenure cluster health
    note_tokens
    say "$1 lost no lease, and the cluster started again"
}

rejects() { curl -fsS "$1:7402/metrics" | grep -x "tenure_files_rejected $2"; }

# as USER HOST asks one replica who a user is. The folder `users` keeps the certificates through a change of the CA.
as() { tenure --endpoints "$2:7400" --timeout 2s --cert "users/user-$1.pem" --key "users/user-$1.key" whoami; }
admitted() {
    local host
    for host in "${replicas[@]}"; do within 30 "$host refuses $1 $2" as "$1" "$host"; done
}
# A replica that refuses the user must admit the administrator, or it may only be down.
is_refused() { ! as "$1" "$2" && tenure --endpoints "$2:7400" --timeout 2s whoami; }
refused() {
    local host
    for host in "${replicas[@]}"; do within "$3" "$host admits $1 $2" is_refused "$1" "$host"; done
}

install_cluster() {
    local lease
    follow operations/install.md
    follow "$certificates#Install files on a replica"
    useradd --system consumer
    mkdir /etc/consumer users
    give_holders tenure-ca/ca.pem ca.pem
    issue_to_holders
    printf '#!/bin/sh\nexec sleep infinity\n' >/usr/local/bin/consumer
    chmod +x /usr/local/bin/consumer
    for lease in "${leases[@]}"; do start_holder "$lease" "$lease"; done
    note_tokens

    start_holder standby first
    within 60 "the standby does not wait" journalctl --quiet --unit holder-standby --grep "waiting for"
    systemctl stop holder-standby
    must "stopping a standby fails its unit" not systemctl is-failed holder-standby
    say "the documented unit holds a lease, and stops cleanly"
}

revoke() {
    tenured cert user --cluster prod alice bob
    cp tenure-ca/user-{alice,bob}.* users
    # The copy in `users` is then an earlier certificate.
    tenured cert user --cluster prod alice
    cp tenure-ca/ca.crl older.crl
    admitted alice "before the revocation"
    follow "$certificates#Revoke a certificate"
    refused alice "after the revocation" 20
    install_files tenure-1 older.crl ca.crl
    within 30 "cluster health accepts an older list" not tenure cluster health
    refused alice "with an older list" 0
    install_files tenure-1 tenure-ca/ca.crl ca.crl
    conclude "a revocation"
    refused alice "after a restart" 0
    admitted bob "although only alice is revoked"
}

# Makes the mistake that the manual avoids: a file that only root can read.
reject_a_file() {
    local journal=(ssh root@tenure-2 journalctl --quiet --unit tenured --priority warning --grep)
    ssh root@tenure-2 'cd /etc/tenure && echo | cat ca.crl - >next && chmod 600 next && mv next ca.crl'
    within 30 "no metric shows the rejected file" rejects tenure-2 1
    within 30 "cluster health does not name the file" says ca.crl tenure cluster health
    must "cluster health succeeds with a rejected file" not tenure cluster health
    must "upgrade --check approves a restart that would fail" not tenure cluster upgrade --check
    within 10 "the rejection has no priority in the journal" "${journal[@]}" "'a changed file was rejected'"
    must "the journal counts information as warnings" not "${journal[@]}" "'the configuration was read again'"
    refused alice "while the list is unreadable" 0
    install_files tenure-2 tenure-ca/ca.crl ca.crl
    within 30 "upgrade --check still fails" tenure cluster upgrade --check
    say "a rejected file was reported until it was corrected"
}

replace_ca() {
    follow "$certificates#Replace the CA#1"
    give_holders both.pem ca.pem
    refused alice "while it trusts both CAs" 0
    follow "$certificates#Replace the CA#2"
    issue_to_holders
    refused alice "with its new certificate" 0
    admitted bob "while it trusts both CAs"
    follow "$certificates#Replace the CA#3"
    give_holders tenure-ca/ca.pem ca.pem
    refused bob "without the old CA" 20
    refused alice "without the old CA" 0
    conclude "a CA rotation"
    refused alice "after a restart" 0
    refused bob "after a restart" 0
}

# Makes a change on each replica, and waits for its record in the current audit file.
audit_change() {
    local host
    for host in "${replicas[@]}"; do
        must "$host grants no lease" tenure --endpoints "$host:7400" acquire "$1-$host" --holder test --duration 1m
        within 20 "the audit file of $host lacks the change $1" ssh "root@$host" grep "$1-$host" "$audit"
    done
}

rotate_logs() {
    local host
    for host in "${replicas[@]}"; do
        # The numbered file stands for one that the replica has rotated itself.
        ssh "root@$host" "printf '[security.audit]\nfile = \"$audit\"\n' >>/etc/tenure/tenured.toml &&
            echo own | runuser -u tenure -- tee $audit.1"
        within 120 "$host cannot restart" tenure cluster upgrade --check
        ssh "root@$host" systemctl restart tenured
    done
    within 120 "the cluster is not healthy with an audit log" tenure cluster health
    audit_change before
    follow "security.md#Rotate the audit log"
    audit_change between
    # The second rotation is the daily one, in the confinement of logrotate's unit. It compresses the first file.
    sleep 1
    for host in "${replicas[@]}"; do
        must "the daily rotation fails on $host" ssh "root@$host" \
            "sed -i '/audit.json/s/ 2[0-9]*-/ 2020-/' /var/lib/logrotate/status && systemctl start logrotate"
    done
    audit_change after
    for host in "${replicas[@]}"; do
        must "the rotated files of $host are wrong" ssh "root@$host" "ls -l /var/log/tenure &&
            zgrep before-$host $audit-*.gz && grep between-$host $audit-*[0-9] && ! grep between-$host $audit &&
            grep -x own $audit.1 && ! find /var/log/tenure -name 'audit.json-*' -perm /077 | grep ."
        must "$host has lost audit records" says "tenure_audit_lost_total 0" curl -fsS "$host:7402/metrics"
    done
    conclude "a log rotation"
}

upgrade_package() {
    local host
    local -A canaries=()
    for host in "${replicas[@]}"; do
        # needrestart restarts the canary, which shows that it would also have restarted the replica and the guard.
        ssh "root@$host" bash -e <<'BASH'
echo '$nrconf{restart} = "a";' >/etc/needrestart/conf.d/automatic.conf
cp /etc/tenure/tenured.toml before.toml
echo TENURE_ENDPOINTS=127.0.0.1:7400 >/etc/tenure/guard-nobody.env
printf '[Service]\nType=exec\nUser=tenure\nExecStart=/usr/bin/tenure guard --socket /tmp/canary.sock\n' \
    >/etc/systemd/system/canary.service
systemctl start canary tenure-guard@nobody
BASH
        canaries[$host]=$(main_pid "$host" canary)
    done
    # The manual restarts each replica soon after it installs the package, so the check must come in between.
    # shellcheck disable=SC2317,SC2329 # The blocks of the manual call it.
    ssh() {
        local host=${1#root@} before
        [[ $* == *"apt-get install"* ]] || { command ssh "$@"; return; }
        before="$(main_pid "$host" tenured) $(main_pid "$host" tenure-guard@nobody)"
        command ssh "$@" || fail "the package upgrade fails on $host"
        [ "$(main_pid "$host" canary)" != "${canaries[$host]}" ] || fail "needrestart has not acted on $host"
        [ "$(main_pid "$host" tenured) $(main_pid "$host" tenure-guard@nobody)" = "$before" ] ||
            fail "the package upgrade has restarted the replica or the guard of $host"
        touch "/run/upgraded-$host"
    }
    follow "operations/upgrade.md#Upgrade the replicas"
    unset -f ssh
    for host in "${replicas[@]}"; do
        must "the upgrade of $host was not checked" test -e "/run/upgraded-$host"
        must "the configuration of $host has changed" ssh "root@$host" cmp before.toml /etc/tenure/tenured.toml
        must "$host lacks the new sample" ssh "root@$host" grep "'has changed'" /usr/share/tenure/tenured.toml
    done
    conclude "a package upgrade"
}

install_cluster
revoke
reject_a_file
replace_ca
rotate_logs
upgrade_package
