#!/usr/bin/env bash
# Tests what is in packaging/. Arguments name the parts to run in place of all:
#
#   unit     systemd rates the exposure of the unit at 2.5 or less.
#   chart    The chart passes helm lint, its objects are valid, and tenured accepts its configurations.
#   networks The chart's pods make a cluster with IPv6, IPv4 and both, and its check passes only a whole cluster.
#   lintian  lintian finds no error and no warning in the package.
#   systemd  The package is installed, run, upgraded and purged in a container with systemd.
#   conffile An upgrade from a package that has the configuration as a conffile keeps the edited file.
#   guard    The packaged unit of `tenure guard` hands over the lease of a service that is killed.
#   pods     The configurations and command lines of the chart make a cluster of containers. No kubelet is involved.
#
# TENURE_BIN_DIR names the folder of tenured and tenure. A part that lacks a Docker engine or a privilege is reported
# through .ci/skip, and the others run.
set -euo pipefail
. "$(dirname "$0")/common.sh"
. "$root/tests/docker/chart-pods.sh"

# refused TEXT COMMAND... demands that the command fails, and that its output has the text.
refused() {
    ! "${@:2}" >"$scratch/last" 2>&1 || fail "this should have failed: ${*:2}"
    grep -qF -- "$1" "$scratch/last" || { cat "$scratch/last" >&2; fail "the error does not say: $1"; }
}

test_unit() {
    need_command systemd-analyze systemd
    must "the unit is exposed too much" \
        systemd-analyze security --offline=true --threshold=25 packaging/systemd/tenured.service
    say "$(grep -o 'Overall exposure.*[0-9]' "$scratch/last")"
    cp packaging/systemd/tenure-guard@.service "$scratch/tenure-guard@app.service"
    must "the guard's unit is exposed too much" \
        systemd-analyze security --offline=true --threshold=25 "$scratch/tenure-guard@app.service"
}

test_lintian() {
    need_command lintian
    need_debs
    must "lintian objects to the package" lintian --allow-root --fail-on error,warning "$debs/tenure.deb"
    [[ $(dpkg-deb --ctrl-tarfile "$debs/tenure.deb" | tar -t) != *conffiles* ]] ||
        fail "the package has a conffile, at which an upgrade can stop"
    say "lintian finds no error and no warning"
}

chart=packaging/helm/tenure
secure=image.repository=tenure,security.existingSecret=members
grown=$secure,replicas=5,security.adminSecret=admin
# This folder stands for /etc/tenure of a pod.
mounts=$scratch/mounts
parse=$target/kube-clients/debug/parse-objects

need_helm() {
    command -v helm >/dev/null ||
        micromamba create --yes --quiet --channel conda-forge --prefix "$target/tools-helm" kubernetes-helm >/dev/null ||
        fail "there is no helm, and micromamba cannot install it"
}

need_chart_tools() {
    need_command jq
    PATH=$PATH:$target/tools-helm/bin
    alone helm need_helm
    # The tests of Kubernetes clients build the same, so this takes no time after them.
    (cd tests/kube-clients && RUSTFLAGS="" cargo build --quiet --locked --target-dir "$target/kube-clients")
    mkdir -p "$mounts/config"
    cert() { must "tenured makes no certificate" "$TENURE_BIN_DIR/tenured" cert "$@" --dir "$mounts/secret"; }
    cert init
    cert member --cluster prod --name 'tenure-{id}.tenure-members.tenure.svc' 1 2 3 4 5
    cert user --cluster prod admin
}

template() { helm template tenure "$chart" --namespace tenure --skip-tests "$@"; }
# field KIND FILTER applies a filter of jq to the objects of a kind that were rendered last.
field() { jq -r "select(.kind == \"$1\") | $2" "$scratch/objects"; }
holds() { [ "$(field "$@")" = true ] || fail "this is not true of the $1: $2"; }

# Renders the chart with these options of helm, parses the objects, and writes the files of the ConfigMap.
render() {
    local name
    template "$@" | "$parse" >"$scratch/objects" || fail "the chart has no valid objects with: $*"
    rm -f "$mounts"/config/*
    for name in $(field ConfigMap '.data | keys[]'); do
        field ConfigMap ".data[\"$name\"]" >"$mounts/config/$name"
    done
}

check_chart() {
    local file
    must "helm lint objects to the chart with: $*" helm lint --strict "$chart" "$@"
    render "$@"
    for file in "$mounts"/config/*; do
        sed -i "s|/etc/tenure|$mounts|" "$file"
        must "tenured refuses ${file##*/} with: $*" "$TENURE_BIN_DIR/tenured" check-config --config "$file"
    done
}

# keeps_released WHAT demands that the StatefulSet's spec, apart from its pods, is as the chart of 6c21122 rendered it.
keeps_released() {
    must "$1" diff <(jq -S . tests/docker/released/statefulset.json) <(field StatefulSet .spec | jq -S 'del(.template)')
}

test_chart() {
    local pod version tag images annotations
    need_chart_tools
    refused security.existingSecret template --set image.repository=tenure
    refused security.adminSecret template --set "$secure,replicas=5"
    refused founders template --set "$secure,replicas=1"
    template --set "$secure" | sed s/readinessProbe/readyProbe/ | refused "readyProbe is unknown" "$parse"

    check_chart --set "$secure"
    version=$("$TENURE_BIN_DIR/tenured" --version | cut -d ' ' -f 2)
    holds StatefulSet ".spec.template.spec.containers[0].image == \"tenure:$version\""
    holds StatefulSet '.spec.podManagementPolicy == "Parallel"'
    holds StatefulSet '.spec.template.spec.containers[0]
        | [.startupProbe, .livenessProbe, .readinessProbe | .httpGet.path] == ["/healthz", "/healthz", "/readyz"]'
    holds Service 'select(.spec.clusterIP == "None") | .spec.publishNotReadyAddresses'
    holds PodDisruptionBudget '.spec.maxUnavailable == 1'
    render --set "$secure,security.adminSecret=admin"
    holds StatefulSet '[.spec.template.spec.volumes[].secret | select(.secretName == "admin").items[].key] == ["user-admin.pem"]'
    pod=$(field StatefulSet .spec.template)

    check_chart --set "$grown"
    [ "$pod" = "$(field StatefulSet .spec.template)" ] || fail "adding replicas would restart the others"
    holds ConfigMap '[.data[] | contains("bootstrap")] | any | not'
    holds Job 'select(.metadata.name | startswith("tenure-init-")) | .metadata.annotations == null'
    check_chart --set "$secure,bootstrap=false"
    [ -z "$(field Role .)" ] || fail "bootstrap=false needs permission to create a Role"
    render --set "$grown,manageMembers=true,restore.from=/backup,restore.quarantine=0"
    holds StatefulSet '.spec.template.spec.initContainers[0].env[] | select(.name == "QUARANTINE") | .value == "0"'
    refused quarantine template --set "$secure,recover.quarantine=60"
    check_chart --set image.repository=tenure,security.insecure=true,founders=1,antiAffinity.required=false \
        --set storage.className=fast,priorityClassName=high,podAnnotations.scrape=true,nodeSelector.disk=fast \
        --set 'envFrom[0].secretRef.name=s3,tolerations[0].operator=Exists,image.pullSecrets[0].name=registry' \
        --set extraConfig=$'[limits]\nmax_duration = "1h"'
    render --set "$grown,podAnnotations.mesh=none" --is-upgrade --skip-tests=false
    annotations=$({ field Job .spec.template.metadata.annotations.mesh && field Pod .metadata.annotations.mesh; } | xargs)
    [ "$annotations" = "none none none none" ] || fail "a Job or the test lacks podAnnotations: $annotations"
    say "the chart, its objects and its configurations are valid with four sets of values"

    for tag in 7 20270101 202701011200 '"0123"' 1.5 v1-rc.1; do
        echo "image: {tag: $tag}" >"$scratch/tag.yaml"
        template --set "$grown" --api-versions batch/v1/Job --values "$scratch/tag.yaml" >"$scratch/tagged"
        images=$(sed -n 's/^ *image: //p' "$scratch/tagged" | sort -u)
        [ "$images" = "\"tenure:${tag//\"/}\"" ] || fail "the tag $tag gives these images: $images"
    done

    refused listenAddress template --set "$secure,listenAddress=0.0.0.0:7400"
    refused updateStrategy template --set "$secure,updateStrategy=Never"
    refused '{id}' template --set "$secure,security.memberTlsSecrets=member"
    render --set "$secure,ipFamilyPolicy=PreferDualStack"
    holds Service 'select(.metadata.name == "tenure") | .spec.ipFamilyPolicy == "PreferDualStack"'
    render --set "$secure,upgradeCheck=false,bootstrap=false"
    [ -z "$(field Job .)" ] || fail "upgradeCheck=false leaves the check in place"
    # The null removes a default of Kubernetes from a running StatefulSet, and the parser takes none.
    template --set "$secure,updateStrategy=OnDelete" >"$scratch/on-delete"
    grep -q 'rollingUpdate: null' "$scratch/on-delete" || fail "a running release cannot change to OnDelete"
    grep -v 'rollingUpdate: null' "$scratch/on-delete" | "$parse" >"$scratch/objects"
    holds StatefulSet '.spec.updateStrategy.type == "OnDelete"'

    check_chart --set "$secure,backup.to=s3://bucket/prod,podLabels.team=a" --set-string security.insecure=false \
        --set extraConfig=$'log_level = "debug"\n[limits]\nmax_duration = "1h"'
    holds ConfigMap '.data["tenure-1.toml"] | contains("[security]") and (contains("insecure") | not)'
    holds StatefulSet '.spec.template.metadata.labels.team == "a"'
    refused insecure template --set "$secure,security.insecure=flase"
    refused replicas template --set "$secure,replicas=three"
    refused image.tga template --set "$secure,image.tga=1"
    refused backup template --set "$secure,backup=true"
    refused monitoring.alerts template --set "$secure,monitoring.alerts.enabled=true" --set-json 'extraConfig={}'
    render --set "$secure,bootstrap=false,envFrom[0].secretRef.name=s3" --api-versions batch/v1/Job
    holds Job '.metadata.name == "tenure-upgrade-check"'
    holds Job '.spec.template.spec.containers[0].envFrom == [{secretRef: {name: "s3", optional: true}}]'
    holds StatefulSet '.spec.template.spec.containers[0].envFrom == [{secretRef: {name: "s3"}}]'
    must "the chart's copy of the alert rules is outdated" cmp {packaging/monitoring,"$chart/files"}/alerts.yaml
    [[ $(template --set "$secure,monitoring.podMonitor=true,monitoring.alerts=true") == *PodMonitor*TenureNoMajority* ]] ||
        fail "the monitoring objects are missing"

    # With --reuse-values, Helm puts the values of the installed chart in the place of values.yaml.
    cp -r "$chart" "$scratch/reused"
    cp tests/docker/released/values.yaml "$scratch/reused"
    chart=$scratch/reused render --set "$secure"
    holds Job '.metadata.annotations["helm.sh/hook"] // empty | . == "pre-upgrade,pre-rollback"'
    keeps_released "the values of the release change fields of the StatefulSet that cannot change"
    render --set "$secure"
    keeps_released "an upgrade changes fields of the StatefulSet that cannot change"
    say "the chart upgrades a release of 6c21122"
}

test_pods() {
    local id line command program user
    need_docker
    need_base_image
    need_chart_tools
    # The founders start with the configuration from before the cluster grew.
    render --set "$secure"
    cp -r "$mounts/config" "$scratch/founders"
    render --set "$grown"
    cp "$scratch"/founders/* "$mounts/config"
    cp -r "$mounts/secret" "$mounts/admin"
    chmod -R a+rX "$mounts"
    user=$(field StatefulSet '.spec.template.spec.securityContext | "\(.runAsUser):\(.runAsGroup)"')
    local options=(--read-only --cap-drop ALL --security-opt no-new-privileges --user "$user"
        --tmpfs /var/lib/tenure:mode=1777 --volume "$mounts:/etc/tenure:ro")
    for program in tenured tenure; do options+=(--volume "$TENURE_BIN_DIR/$program:/usr/bin/$program:ro"); done
    line=$(field StatefulSet '.spec.template.spec.containers[0].command | join(" ")')
    for id in 1 2 3 4 5; do
        read -ra command <<<"${line/'$(POD_NAME)'/tenure-$id}"
        start_container "tenure-$id" --network-alias "tenure-$id.$(field StatefulSet .spec.serviceName).tenure.svc" \
            "${options[@]}" "$base_image" "${command[@]}"
    done
    # The chart's Job needs the Kubernetes API for this. tests/kubernetes/chart.sh tests it.
    within 120 "the pods cannot be bootstrapped" on tenure-1 tenure cluster init --endpoints localhost:7400 \
        --ca /etc/tenure/admin/ca.pem --cert /etc/tenure/admin/user-admin.pem --key /etc/tenure/admin/user-admin.key
    for id in 1 2 3; do within 120 "founder $id does not become ready" on "tenure-$id" tenured health; done
    within 120 "a pod that is no member yet is not alive" on tenure-4 curl -fsS 127.0.0.1:7402/healthz
    refused "not ready" on tenure-4 tenured health --timeout 30s
    # The Job runs twice, as it does after an upgrade.
    for _ in 1 2; do
        while read -ra command; do
            within 120 "the Job fails at: ${command[*]}" on tenure-1 "${command[@]}"
        done < <(field Job '.spec.template.spec | select(.initContainers) | .initContainers[], .containers[]
            | ["env", (.env[] | "\(.name)=\(.value)")] + .command | join(" ")')
    done
    [ "$(grep -c VOTER "$scratch/last")" = 5 ] || { cat "$scratch/last" >&2; fail "there are not five voters"; }
    for id in 4 5; do within 120 "pod $id does not become ready" on "tenure-$id" tenured health; done
    say "three pods of the chart founded a cluster, and its Job added two"
    remove_containers
}

property() { on machine systemctl show --value --property "$1" tenured; }
is() { [ "$(property "$1")" = "$2" ]; }
logged() { on machine journalctl --quiet --unit tenured --grep "$1"; }
apt_get() { must "apt-get $* fails" on machine apt-get -y "$@"; }

test_systemd() {
    local config=/etc/tenure/tenured.toml pid fed left
    need_docker
    need_base_image
    need_debs
    start_machines machine
    give_debs machine

    apt_get install ./tenure.deb
    is ActiveState inactive && is UnitFileState disabled || fail "installing has started or enabled the replica"
    must "the configuration is not the sample" on machine cmp "$config" /usr/share/tenure/tenured.toml
    must "installing has enabled logrotate" on machine sh -c '! grep -r tenure /etc/logrotate.d'
    must "systemd cannot load the unit" on machine systemd-analyze verify --man=no tenured.service
    [ ! -s "$scratch/last" ] || fail "systemd warns of the unit: $(cat "$scratch/last")"
    say "installing started nothing"

    # The replica of the packaged configuration belongs to no cluster. A shorter watchdog makes the test quicker.
    on machine grep -q '^WatchdogSec=[1-9]' /lib/systemd/system/tenured.service || fail "the unit has no watchdog"
    on machine sh -ec 'mkdir /etc/systemd/system/tenured.service.d
        printf "[Service]\nWatchdogSec=10s\nTimeoutStartSec=60s\n" >/etc/systemd/system/tenured.service.d/override.conf
        umask 077; echo AWS_REGION=test >/etc/tenure/tenured.env'
    must "the replica does not report its start" on machine systemctl enable --now tenured
    refused "not ready" on machine tenured health --timeout 30s
    pid=$(property MainPID)
    # systemd silently leaves out the confinement in containers that do not allow it.
    on machine grep -Eq '^\S+ / \S+ ro,' "/proc/$pid/mounts" || fail "the replica is not confined"
    on machine runuser -u tenure -- grep -qz AWS_REGION=test "/proc/$pid/environ" || fail "tenured.env was not read"
    fed=$(property WatchdogTimestampMonotonic)
    is_fed() { [ "$(property WatchdogTimestampMonotonic)" -gt $((fed + 1000000)) ]; }
    within 60 "the replica does not feed the watchdog" is_fed
    is NRestarts 0 || fail "a replica without a majority was restarted"
    say "without a majority, the replica reported its start and fed the watchdog"

    # The next start founds a cluster of one that makes backups.
    on machine sed -i -e 's/^#members/bootstrap = true\nmembers/' \
        -e '$a [backup]\nevery = "1h"\nkeep = 24\nto = "/var/backups/tenure"' "$config"
    on machine kill -STOP "$pid"
    within 120 "the watchdog does not notice a stopped process" logged "Watchdog timeout"
    within 120 "the replica does not come back" on machine tenured health
    within 60 "the replica does not report its restart" is SubState running
    is NRestarts 1 || fail "the replica was restarted $(property NRestarts) times"
    pid=$(property MainPID)
    say "the watchdog restarted a stopped process"

    must "the replica grants no lease" on machine tenure acquire kept --holder tester --duration 1h --timeout 60s
    within 90 "the replica writes no backup" on machine sh -c 'ls /var/backups/tenure/*'
    must "the replica has no metrics of its process" \
        on machine sh -c 'curl -fsS 127.0.0.1:7402/metrics | grep "^process_open_fds [1-9]"'
    say "the confined replica granted a lease, wrote a backup and measured its process"

    on machine sed -i '1i mistake = 1' "$config"
    refused tenured.service on machine systemctl reload tenured
    within 60 "the journal does not name the mistake" logged mistake
    on machine sed -i 1d "$config"
    must "the reload fails" on machine systemctl reload tenured
    within 60 "the replica does not read its configuration" logged "the configuration was read again"
    is MainPID "$pid" || fail "a reload has ended the replica"
    say "a reload refused a wrong configuration and took a right one"

    on machine cp "$config" edited
    apt_get install ./tenure-new.deb
    [[ $(on machine dpkg-query --show tenure) == *+new ]] || fail "the package was not upgraded"
    on machine cmp "$config" edited || fail "the upgrade has changed the configuration"
    is MainPID "$pid" && is UnitFileState enabled || fail "the upgrade has restarted or disabled the replica"
    on machine systemctl stop tenured
    is Result success || fail "stopping ends with the result $(property Result)"
    must "the new version does not start" on machine systemctl start tenured
    within 60 "the lease is gone" on machine tenure get lease kept
    say "an upgrade kept the configuration, the process and the data"

    on machine cp /usr/share/tenure/logrotate /etc/logrotate.d/tenure-audit
    apt_get remove tenure
    ! on machine pgrep -x tenured || fail "the replica outlives its package"
    must "removing has deleted files of the replica" on machine ls "$config" /var/lib/tenure/data/identity.json
    apt_get purge tenure
    must "the purge has deleted the backups" on machine sh -c 'rm -r /var/backups/tenure/*'
    apt_get install ./tenure.deb
    apt_get purge tenure
    left=$(on machine sh -c 'find /etc /usr /var -name "*tenure*"; grep tenure /etc/passwd /etc/group; true')
    [ -z "$left" ] || fail "the purge has left: $left"
    say "a purge left the backups, and without backups it left nothing"
    remove_containers
}

test_conffile() {
    local config=/etc/tenure/tenured.toml old=$scratch/old package
    need_docker
    need_base_image
    need_debs
    # This package has the layout of 0.1.5.
    dpkg-deb --raw-extract "$debs/tenure.deb" "$old"
    mv "$old/usr/share/tenure/tenured.toml" "$old$config"
    rm -r "$old"/{usr/share/tenure,etc/needrestart,DEBIAN/md5sums}
    echo "$config" >"$old/DEBIAN/conffiles"
    sed -i 's/^Version: .*/Version: 0.1.5/' "$old/DEBIAN/control"
    dpkg-deb --root-owner-group -Znone --build "$old" "$scratch/tenure-old.deb" >/dev/null
    start_machines machine
    give_debs machine
    docker exec -i "${containers[machine]}" sh -c 'cat >tenure-old.deb' <"$scratch/tenure-old.deb"

    apt_get install ./tenure-old.deb
    on machine sh -ec "echo '# edited' >>$config; chgrp tenure $config; chmod 640 $config; cp $config edited"
    for package in tenure-new tenure tenure-new; do
        apt_get install --allow-downgrades "./$package.deb"
        must "$package.deb has changed the configuration" on machine cmp "$config" edited
        [ "$(on machine stat -c '%G %a' "$config")" = "tenure 640" ] || fail "$package.deb has changed the file's mode"
    done
    apt_get remove tenure
    apt_get install ./tenure.deb
    must "reinstalling has changed the configuration" on machine cmp "$config" edited
    apt_get purge tenure
    must "the purge has left the configuration" on machine test ! -e /etc/tenure
    say "upgrades, a downgrade and a reinstallation kept the edited file without a question, and a purge removed it"
    remove_containers
}

# Prints the code block of docs/guard.md that follows a heading.
guard_recipe() { sed -n "/^### $1\$/,/^##/p" docs/guard.md | sed -n '/^```sh$/,/^```$/{/^```/!p}'; }

test_guard() {
    need_docker
    need_base_image
    need_debs
    start_machines machine
    give_debs machine
    apt_get install ./tenure.deb
    on machine sed -i 's/^#members/members/' /etc/tenure/tenured.toml
    must "the replica does not start" on machine systemctl start tenured
    within 60 "the sample's advice gives no cluster" on machine tenure cluster init
    on machine sh -ec 'useradd --system app
        for unit in app standby; do
            printf "[Service]\nUser=app\nExecStart=/usr/bin/tenure elect main --holder $unit\n" \
                >/etc/systemd/system/$unit.service
        done'
    # This replica is on the same machine, and has no TLS.
    must "the recipe fails" on machine bash -ec "$(guard_recipe systemd |
        sed -E 's/^TENURE_ENDPOINTS=.*/TENURE_ENDPOINTS=127.0.0.1:7400/; /^TENURE_(CA|CERT|KEY)=/d')"
    must "systemd cannot load the unit" on machine systemd-analyze verify --man=no tenure-guard@app.service
    [ ! -s "$scratch/last" ] || fail "systemd warns of the unit: $(cat "$scratch/last")"
    says() { on machine journalctl --quiet --unit "$1" --grep "$2"; }
    within 60 "the application does not say that it is guarded" says app "guarded by"
    within 60 "the application is not elected" says app ELECTED
    on machine systemctl start standby
    within 60 "the standby does not see the leader" says standby " app "
    on machine systemctl kill --signal KILL app
    within 60 "the standby does not take over" says standby ELECTED
    must "tenure why fails" on machine tenure why main
    grep -q "its process died" "$scratch/last" || fail "the guard has not ended the lease: $(cat "$scratch/last")"
    say "the guard's unit handed over the lease of a killed service"
    [[ $(on machine systemctl show --property After tenure-guard@app) == *network-online.target* ]] ||
        fail "the guard can outlive the network"
    directory=$(on machine stat -c %i /run/tenure-guard/app)
    on machine sh -c 'exec 3</run/tenure-guard/app && systemctl restart tenure-guard@app'
    [ "$(on machine stat -c %i /run/tenure-guard/app)" = "$directory" ] ||
        fail "a restart replaces the directory that containers have mounted"
    on machine systemctl stop tenure-guard@app
    ! on machine systemctl is-failed --quiet tenure-guard@app || fail "stopping the guard fails its unit"
    on machine systemctl start tenure-guard@app
    apt_get remove tenure
    ! on machine systemctl is-active --quiet tenure-guard@app || fail "the guard outlives its package"
    remove_containers
}

[ "$#" -gt 0 ] || set -- unit chart networks lintian systemd conffile guard pods
need_programs
if [ "$#" = 1 ]; then
    part=$1
    "test_$part"
    echo "$part passed"
else
    # A skip ends its process, so each part has one of its own.
    for part; do TENURE_BIN_DIR=$TENURE_BIN_DIR bash "$root/tests/docker/packages-test.sh" "$part"; done
fi
