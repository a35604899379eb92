//! Certificates, revocation lists and tokens as the program `openssl` makes them.

use std::{fs, path::Path};

use anyhow::Context as _;
use tenure_tests::{Cluster, Settings, Tool};
use tokio::process::Command;

pub(crate) const HOUR: i64 = 3_600;
pub(crate) const DAY: i64 = 24 * HOUR;
pub(crate) const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign";

/// Runs a script in a folder, and returns what it prints.
pub(crate) async fn shell(dir: &Path, script: &str) -> anyhow::Result<String> {
    let mut command = Command::new("sh");
    command.current_dir(dir).args(["-ec", script]);
    Ok(Tool::spawn(command)?.ended().await?.exited(0).context(script.to_owned())?.out.trim().to_owned())
}

/// Makes `NAME.pem` and `NAME.key`, valid between two times in seconds from now. Returns these times in seconds since
/// 1970. An authority signs itself if both names are the same.
pub(crate) async fn sign(
    dir: &Path,
    ca: &str,
    name: &str,
    [from, until]: [i64; 2],
    extensions: &str,
) -> anyhow::Result<[i64; 2]> {
    let configuration = format!(
        "[ca]\ndefault_ca = ours\n[ours]\ndatabase = {ca}.db\nnew_certs_dir = .\nrand_serial = yes\nunique_subject = no\n\
         default_md = sha256\ndefault_crl_days = 7\npolicy = any\nprivate_key = {ca}.key\ncertificate = {ca}.pem\n\
         [any]\ncommonName = supplied\n"
    );
    fs::write(dir.join(format!("{ca}.cnf")), configuration)?;
    fs::write(dir.join("extensions"), extensions)?;
    let itself = if ca == name { "-selfsign" } else { "" };
    let script = format!(
        "touch {ca}.db
         openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out csr
         now=$(date +%s); at() {{ date -u -d @$((now + $1)) +%Y%m%d%H%M%SZ; }}
         openssl ca -batch -config {ca}.cnf {itself} -in csr -extfile extensions -out {name}.pem \
             -startdate $(at {from}) -enddate $(at {until})
         echo $now"
    );
    let now: i64 = shell(dir, &script).await?.parse()?;
    Ok([now + from, now + until])
}

/// Returns the extensions of the certificate of a member.
pub(crate) fn member(id: u64, usages: &str) -> String {
    format!("subjectAltName=URI:tenure://prod/member/{id},IP:127.0.0.1\nextendedKeyUsage={usages}")
}

/// Prepares a cluster whose members have certificates of the authority `ca`, and more lines in `[security]`.
pub(crate) async fn secured(test: &str, replicas: u64, more: &str) -> anyhow::Result<Cluster> {
    let cluster = Cluster::prepare(test, Settings { replicas, ..Settings::failovers() })?;
    sign(cluster.dir(), "ca", "ca", [-HOUR, 365 * DAY], AUTHORITY).await?;
    for replica in &cluster.replicas {
        let id = replica.id;
        sign(cluster.dir(), "ca", &format!("member-{id}"), [-HOUR, DAY], &member(id, "serverAuth,clientAuth")).await?;
        let section = format!(
            "[security]\ncluster = 'prod'\nca = 'DIR/ca.pem'\ncert = 'DIR/member-{id}.pem'\nkey = 'DIR/member-{id}.key'\n{more}"
        );
        let section = section.replace("DIR", &cluster.dir().to_string_lossy());
        fs::write(&replica.config, fs::read_to_string(&replica.config)? + &section)?;
    }
    Ok(cluster)
}
