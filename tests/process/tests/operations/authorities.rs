//! Certificates and revocation lists as authorities other than `tenured cert` issue them.

use anyhow::ensure;
use rustix::process::Signal;
use tenure_tests::{Cluster, wait::eventually};

use crate::{
    defaults::{by, with_users},
    openssl::{AUTHORITY, DAY, HOUR, member, secured, shell, sign},
    operator::{logged, metric, says, tenure, tenured},
};

const CHECK: &str = "check-config --config node-1.toml";

/// Waits until a metric about the certificate of a port of replica 1 has this time.
async fn tells(cluster: &Cluster, name: &str, port: &str, time: i64) -> anyhow::Result<()> {
    let name = format!("tenure_certificate_{name}_timestamp_seconds{{port=\"{port}\"}}");
    eventually(async || {
        let told = metric(&cluster.replicas[0], &name).await?;
        ensure!(told as i64 == time, "{name} is {told}, and not {time}");
        Ok(())
    })
    .await
}

/// Gives replica 1, which runs, a new certificate. Returns its end.
async fn rotate(cluster: &Cluster, validity: [i64; 2], usages: &str) -> anyhow::Result<i64> {
    eventually(async || metric(&cluster.replicas[0], "tenure_ready").await).await?;
    let [_, end] = sign(cluster.dir(), "ca", "new", validity, &member(1, usages)).await?;
    shell(cluster.dir(), "mv new.key member-1.key; mv new.pem member-1.pem").await?;
    cluster.replicas[0].signal(Signal::HUP).map(|()| end)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_for_servers_only_does_not_replace_one_that_other_members_accept() -> anyhow::Result<()> {
    let mut cluster = secured("server-usage", 3, "").await?;
    let [_, end] = sign(cluster.dir(), "ca", "member-1", [-HOUR, DAY], &member(1, "serverAuth,clientAuth")).await?;
    cluster.replicas[0].spawn()?;
    let new_end = rotate(&cluster, [-HOUR, 2 * DAY], "serverAuth").await?;
    says(&tenured(&cluster, CHECK, 1).await?, "lacks the extended key usage clientAuth")?;
    logged(&cluster.replicas[0], "lacks the extended key usage clientAuth").await?;
    tells(&cluster, "expiry", "client", new_end).await?;
    tells(&cluster, "expiry", "peer", end).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_replica_takes_a_certificate_for_servers_only_with_a_warning() -> anyhow::Result<()> {
    let mut cluster = secured("single-usage", 1, "").await?;
    cluster.replicas[0].spawn()?;
    let end = rotate(&cluster, [-HOUR, 2 * DAY], "serverAuth").await?;
    says(&tenured(&cluster, CHECK, 0).await?, "lacks the extended key usage clientAuth")?;
    tells(&cluster, "expiry", "peer", end).await?;
    logged(&cluster.replicas[0], "lacks the extended key usage clientAuth").await?;
    cluster.replicas[0].kill()?;
    cluster.replicas[0].spawn()?;
    tells(&cluster, "expiry", "peer", end).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_from_a_clock_ahead_is_taken_once_it_has_begun() -> anyhow::Result<()> {
    let mut cluster = secured("clock-ahead", 1, "").await?;
    let both = "serverAuth,clientAuth";
    cluster.replicas[0].spawn()?;
    let end = rotate(&cluster, [3, 2 * DAY], both).await?;
    tells(&cluster, "expiry", "peer", end).await?;

    cluster.replicas[0].kill()?;
    let [_, end] = sign(cluster.dir(), "ca", "member-1", [2, 3 * DAY], &member(1, both)).await?;
    cluster.replicas[0].spawn()?;
    tells(&cluster, "expiry", "peer", end).await?;
    sign(cluster.dir(), "ca", "member-1", [DAY, 3 * DAY], &member(1, both)).await?;
    says(&tenured(&cluster, CHECK, 1).await?, "in its chain is not valid until")?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_tell_the_certificate_that_ends_first_for_every_port() -> anyhow::Result<()> {
    let mut cluster = secured("first-end", 1, "client = { cert = 'DIR/web.pem', key = 'DIR/web.key' }").await?;
    let dir = cluster.dir().to_owned();
    let of_authority = sign(&dir, "ca", "ca", [-9 * DAY, 2 * DAY], AUTHORITY).await?;
    sign(&dir, "ca", "member-1", [-HOUR, 90 * DAY], &member(1, "serverAuth,clientAuth")).await?;
    sign(&dir, "public", "public", [-HOUR, 365 * DAY], AUTHORITY).await?;
    let of_web = sign(&dir, "public", "web", [-HOUR, 30 * DAY], "subjectAltName=IP:127.0.0.1").await?;
    cluster.replicas[0].spawn()?;
    for (port, [start, end]) in [("peer", of_authority), ("client", of_web)] {
        tells(&cluster, "expiry", port, end).await?;
        tells(&cluster, "start", port, start).await?;
    }
    cluster.replicas[0].kill()?;
    sign(&dir, "ca", "ca", [-9 * DAY, -DAY], AUTHORITY).await?;
    sign(&dir, "ca", "member-1", [-HOUR, 90 * DAY], &member(1, "serverAuth,clientAuth")).await?;
    says(&tenured(&cluster, CHECK, 0).await?, "or one of its CAs expired at")?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_lists_of_openssl_revoke_in_each_version() -> anyhow::Result<()> {
    let mut cluster = secured("openssl-lists", 1, "crl = 'DIR/ca.crl'").await?;
    for user in ["alice", "bob", "carol"] {
        sign(cluster.dir(), "ca", user, [-HOUR, DAY], &format!("subjectAltName=URI:tenure://prod/user/{user}")).await?;
    }
    // A reason makes a list of version 2, which has no extensions of its own. The two are joined without a line break.
    let lists = "ca() { openssl ca -config ca.cnf \"$@\"; }
        ca -revoke bob.pem; ca -gencrl -out first.crl
        ca -revoke carol.pem -crl_reason keyCompromise
        printf %s \"$(cat first.crl)\" > ca.crl; ca -gencrl >> ca.crl
        openssl crl -in first.crl -noout -text";
    ensure!(shell(cluster.dir(), lists).await?.contains("Version 1"));
    tenured(&cluster, CHECK, 0).await?;
    cluster.replicas[0].spawn()?;
    let whoami = |user| format!("whoami --ca ca.pem --cert {user}.pem --key {user}.key");
    says(&eventually(async || tenure(&cluster, &whoami("alice"), 0).await).await?, "user:alice")?;
    for user in ["bob", "carol"] {
        let line = whoami(user) + " --timeout 1s";
        eventually(async || says(&tenure(&cluster, &line, 3).await?, "CertificateRevoked")).await?;
    }

    shell(cluster.dir(), "openssl crl -in first.crl -outform DER -out ca.crl").await?;
    tenured(&cluster, CHECK, 0).await?;
    let delta = "printf '[delta]\\n2.5.29.27=critical,DER:02:01:01\\n' >> ca.cnf
        openssl ca -config ca.cnf -gencrl -crlexts delta -out ca.crl";
    shell(cluster.dir(), delta).await?;
    says(&tenured(&cluster, CHECK, 1).await?, "it is a delta list")?;
    shell(cluster.dir(), "openssl ca -config ca.cnf -gencrl -md sha1 -out ca.crl").await?;
    says(&tenured(&cluster, CHECK, 1).await?, "such as SHA-1")?;
    shell(cluster.dir(), "mkdir other").await?;
    sign(&cluster.dir().join("other"), "ca", "ca", [-HOUR, DAY], AUTHORITY).await?;
    shell(cluster.dir(), "cd other; openssl ca -config ca.cnf -gencrl -out ../ca.crl").await?;
    says(&tenured(&cluster, CHECK, 1).await?, "has a revocation list that no CA in")?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_beside_the_ca_file_revokes_for_good_however_it_spells_its_issuer() -> anyhow::Result<()> {
    let mut cluster = with_users("default-list", 1, "").await?;
    cluster.replicas[0].spawn()?;
    by(&cluster, "app", "whoami", 0).await?;
    let lists = "openssl ca -config ca.cnf -gencrl -crl_lastupdate 20200101000000Z -out older.crl
        printf '[req]\\ndistinguished_name=n\\nstring_mask=nombstr\\n[n]\\n' > printable.cnf
        openssl req -config printable.cnf -new -x509 -key ca.key -subj /CN=ca -out printable.pem
        openssl ca -config ca.cnf -revoke app.pem
        openssl ca -config ca.cnf -cert printable.pem -gencrl -out ca.crl";
    shell(cluster.dir(), lists).await?;
    cluster.replicas[0].signal(Signal::HUP)?;
    by(&cluster, "app", "whoami --timeout 1s", 3).await?;
    for change in ["mv older.crl ca.crl", "rm ca.crl"] {
        ensure!(cluster.replicas[0].terminate().await?.success());
        shell(cluster.dir(), change).await?;
        cluster.replicas[0].spawn()?;
        by(&cluster, "admin", "whoami", 0).await?;
        eventually(async || says(&by(&cluster, "admin", "cluster health", 1).await?, "lacks revocations")).await?;
        by(&cluster, "app", "whoami --timeout 1s", 3).await?;
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_without_a_key_id_does_not_erase_that_of_another_unknown_ca_with_its_name() -> anyhow::Result<()> {
    let mut cluster = with_users("same-name", 1, "").await?;
    for folder in ["a", "b"] {
        let dir = cluster.dir().join(folder);
        shell(cluster.dir(), &format!("mkdir {folder}; cp ca.pem ca.key {folder}")).await?;
        sign(&dir, "ca", "same", [-HOUR, DAY], AUTHORITY).await?;
        sign(&dir, "same", "user", [-HOUR, DAY], "subjectAltName=URI:tenure://prod/user/app").await?;
        shell(&dir, "cat same.pem >> user.pem").await?;
    }
    let lists = "openssl ca -config ca.cnf -gencrl -out root.crl
        (cd b; openssl ca -config same.cnf -gencrl) > b.crl
        (cd a; openssl ca -config same.cnf -revoke user.pem
         openssl ca -config same.cnf -gencrl -crl_lastupdate 20200101000000Z) | cat root.crl - b.crl > ca.crl";
    for change in [lists, "cat root.crl b.crl > ca.crl", "cp root.crl ca.crl"] {
        shell(cluster.dir(), change).await?;
        cluster.replicas[0].spawn()?;
        by(&cluster, "b/user", "whoami", 0).await?;
        by(&cluster, "a/user", "whoami --timeout 1s", 3).await?;
        cluster.replicas[0].kill()?;
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_and_users_with_spiffe_ids_need_no_host_names() -> anyhow::Result<()> {
    let rules =
        "[security.spiffe]\n'spiffe://a.test/tenure/replica-*' = 'member:*'\n'spiffe://a.test/pay/*' = 'user:pay-*'";
    let mut cluster = secured("spiffe", 2, rules).await?;
    // Member 2 still has a certificate with the other kind of name.
    for (name, path) in [("member-1", "tenure/replica-1"), ("worker", "pay/worker"), ("stranger", "web/worker")] {
        let svid = format!("subjectAltName=URI:spiffe://a.test/{path}\nextendedKeyUsage=serverAuth,clientAuth");
        sign(cluster.dir(), "ca", name, [-HOUR, DAY], &svid).await?;
    }
    tenured(&cluster, CHECK, 0).await?;
    cluster.replicas.iter_mut().try_for_each(|replica| replica.spawn())?;
    let first = cluster.replicas[0].client.addr();
    let by = |user, line| format!("{line} --endpoints {first} --ca ca.pem --cert {user}.pem --key {user}.key");
    let put = by("worker", "acquire job --holder me --duration 60s --server-id spiffe://a.test/tenure/*");
    eventually(async || tenure(&cluster, &put, 0).await).await?;
    let whoami = "whoami --server-id spiffe://a.test/tenure/*";
    says(&tenure(&cluster, &by("worker", whoami), 0).await?, "user:pay-worker")?;
    says(&tenure(&cluster, &by("stranger", whoami), 1).await?, "no rule in [security.spiffe]")?;
    says(&tenure(&cluster, &by("member-1", whoami), 1).await?, "this port is for users")?;
    eventually(async || says(&tenure(&cluster, &by("worker", "whoami --timeout 1s"), 3).await?, "--server-id")).await?;
    cluster.passed()
}

#[tokio::test]
async fn authority_with_a_constraint_on_uris_is_explained() -> anyhow::Result<()> {
    let cluster = secured("name-constraint", 1, "").await?;
    let constrained = format!("{AUTHORITY}\nnameConstraints=critical,permitted;URI:prod");
    sign(cluster.dir(), "ca", "ca", [-HOUR, DAY], &constrained).await?;
    sign(cluster.dir(), "ca", "member-1", [-HOUR, DAY], &member(1, "serverAuth,clientAuth")).await?;
    says(&tenured(&cluster, CHECK, 1).await?, "Constraints on URIs and on directory names cannot be checked")?;
    cluster.passed()
}
