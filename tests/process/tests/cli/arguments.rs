//! The CLI accepts the names that it prints, and its hints keep the meaning of a command.

use anyhow::ensure;
use tenure_tests::Cluster;

use crate::sharing::tenure;

#[tokio::test]
async fn namespace_and_name_refer_to_the_same_lease_as_the_flag() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-qualified").await?;
    tenure(&cluster, "acquire report -n billing --holder first --duration 1h", 0).await?;
    for (line, code, expected) in [
        ("get billing/report", 0, "first"),
        ("history billing/report -n billing", 0, "first"),
        ("exec billing/report --no-wait -- true", 121, "first"),
        ("exec billing/other -- printenv TENURE_LEASE", 0, "billing/other"),
        ("get billing/report -n shop", 2, "but -n specifies shop"),
        ("exec billing/report other -- true", 125, "different namespaces"),
        ("get Billing/report", 2, "NAMESPACE/NAME"),
        ("delete billing/report --force", 0, "deleted"),
    ] {
        let output = tenure(&cluster, line, code).await?;
        let text = output.out + &output.err;
        ensure!(text.contains(expected) && !text.contains("billing-report"), "{line}: {text}");
    }
    cluster.passed()
}

#[tokio::test]
async fn zero_duration_is_reported_by_its_flag() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-zero-duration").await?;
    for (line, code) in [
        ("exec a --duration 0s -- true", 125),
        ("acquire a --duration 0s", 2),
        ("renew --token 1 --duration 0s", 2),
        ("elect a --duration 0s", 2),
        ("heartbeat a --duration 0s", 2),
        ("shards a --count 1 --duration 0s -- true", 2),
        ("cron a @daily --duration 0s -- true", 2),
    ] {
        let error = tenure(&cluster, line, code).await?.err;
        ensure!(error.contains("--duration must be greater than 0"), "{line}: {error}");
    }
    cluster.passed()
}

#[tokio::test]
async fn unknown_flag_gets_a_tip_only_for_a_typo_or_a_synonym() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-unknown-flag").await?;
    for (line, flag, is_suggested) in [
        ("exec a --run-timeout 1h -- true", "--timeout", false),
        ("exec a --retries 3 -- true", "-- --retries", false),
        ("delete a --token 1", "--token-file", false),
        ("get --name a", "--namespace", false),
        ("acquire a --duartion 1m", "--duration", true),
        ("acquire a --holders b", "'--holder'", true),
        ("list --endpoint a", "--endpoints", true),
        ("acquire a --ttl 1m", "--duration", true),
        ("list --ttl 1m", "--duration", false),
    ] {
        let error = tenure(&cluster, line, 2).await?.err;
        ensure!(error.contains(flag) == is_suggested, "{line}: {error}");
    }
    cluster.passed()
}
