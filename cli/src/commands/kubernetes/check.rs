//! `tenure kubernetes check`: follows the way of a request for a Lease, and says where it ends. It changes nothing.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    address::{FAILOVER_PORT, KUBE_PORT},
    advice::{self, CONNECT, POLICY},
    authority,
    kubectl::{Error, Kubectl},
    objects::{self, API_SERVICE, AUTOMANAGED, FLAG, SERVICE},
};
use crate::{
    base::{
        fail::{Failed, NO},
        text::shown,
    },
    output::print::Printer,
};

const NAMESPACES: &str = "/apis/coordination.k8s.io/v1/namespaces";
/// The name of the lease, and of the node, in dry runs.
const PROBE: &str = "tenure-check";
/// The pause between two rounds of `--wait`.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Ok,
    Warning,
    Failed,
    /// Something else must be mended before this can be checked.
    Skipped,
}

impl Verdict {
    fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
        }
    }
}

/// The result of one check.
#[derive(Debug)]
struct Finding {
    verdict: Verdict,
    text: String,
    advice: Option<String>,
}

fn ok(text: impl Into<String>) -> Finding {
    Finding { verdict: Verdict::Ok, text: text.into(), advice: None }
}

fn failed(text: impl Into<String>, advice: impl Into<String>) -> Finding {
    Finding { verdict: Verdict::Failed, text: text.into(), advice: Some(advice.into()) }
}

fn skipped() -> Finding {
    Finding { verdict: Verdict::Skipped, text: "depends on a check that failed above".into(), advice: None }
}

impl From<Error> for Finding {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        let advice = advice::about(&text);
        failed(text, advice)
    }
}

impl Finding {
    fn passes(&self) -> bool {
        matches!(self.verdict, Verdict::Ok | Verdict::Warning)
    }
}

/// The findings with the names of their checks.
type Report = Vec<(&'static str, Finding)>;

fn passes(report: &Report) -> bool {
    report.iter().all(|(_, finding)| finding.passes())
}

pub(super) async fn check(printer: Printer, kubectl: &Kubectl, wait: Option<Duration>) -> Result<(), Failed> {
    let mut patience = std::pin::pin!(tokio::time::sleep(wait.unwrap_or_default()));
    let mut report = round(kubectl).await?;
    while !passes(&report) {
        tokio::select! {
            biased;
            () = &mut patience => break,
            () = tokio::time::sleep(PAUSE) => report = round(kubectl).await?,
        }
    }
    if printer.is_document() {
        printer
            .document(&json!({ "ok": passes(&report), "checks": report.iter().map(document).collect::<Value>() }))?;
    } else {
        printer.text(&report.iter().map(|(name, finding)| lines(name, finding)).collect::<String>())?;
    }
    if passes(&report) { Ok(()) } else { Err(Failed::Reported(NO)) }
}

fn document((name, finding): &(&str, Finding)) -> Value {
    json!({ "name": name, "result": finding.verdict.word(), "text": finding.text, "advice": finding.advice })
}

fn lines(name: &str, finding: &Finding) -> String {
    let advice = finding.advice.as_ref().map(|advice| format!("{:25}to do: {advice}\n", ""));
    format!("{:9}{name:16}{}\n{}", finding.verdict.word(), shown(&finding.text), advice.unwrap_or_default())
}

async fn round(kubectl: &Kubectl) -> Result<Report, Failed> {
    let version = match kubectl.get("/version").await {
        Ok(version) => version,
        Err(error @ Error::NotRun(_)) => return Err(Failed::Usage(error.to_string())),
        Err(error) => {
            let advice = "start it, or set --kubeconfig to the file of a Kubernetes cluster administrator";
            return Ok(vec![("kube-apiserver", failed(error.to_string(), advice))]);
        }
    };
    let version = version["gitVersion"].as_str().unwrap_or("an unknown version");
    let mut report = vec![("kube-apiserver", ok(format!("responds, and runs {version}")))];
    report.push(("Service", kubectl.find(&SERVICE.path()).await.map_or_else(Finding::from, service)));
    let (finding, stored) = match kubectl.find(&API_SERVICE.path()).await {
        Ok(stored) => (api_service(stored.as_ref()), stored.unwrap_or_default()),
        Err(error) => (error.into(), Value::Null),
    };
    report.push(("APIService", finding));
    report.push(("Available", if passes(&report) { available(&stored) } else { skipped() }));
    report.push(("leases", if passes(&report) { leases(kubectl).await } else { skipped() }));
    let is_reached = passes(&report);
    report.push(("components", if is_reached { components(kubectl).await } else { skipped() }));
    report.push(("nodes", if is_reached { nodes(kubectl).await } else { skipped() }));
    report.push(("flag", kubectl.text("/metrics").await.map_or_else(Finding::from, |metrics| flag(&metrics))));
    Ok(report)
}

fn service(stored: Option<Value>) -> Finding {
    match stored.as_ref().map(objects::external_name) {
        None => failed("kube-system/tenure does not exist", CONNECT),
        Some(None) => failed("kube-system/tenure is not an ExternalName Service", format!("delete it, and {CONNECT}")),
        Some(Some(host)) => ok(format!("kube-system/tenure points to {host}")),
    }
}

fn api_service(stored: Option<&Value>) -> Finding {
    let Some(stored) = stored else { return failed("v1.coordination.k8s.io does not exist", CONNECT) };
    let spec = &stored["spec"];
    let problem = if spec["service"].is_null() {
        let advice = format!("stop the schedulers and controller managers, and {CONNECT}");
        return failed("the kube-apiserver serves Leases itself, from etcd", advice);
    } else if !objects::leads_to_tenure(stored) {
        "it refers to a Service other than kube-system/tenure".to_owned()
    } else if !stored["metadata"]["labels"][AUTOMANAGED].is_null() {
        format!("it has the label {AUTOMANAGED}, so a kube-apiserver will undo it")
    } else if !spec["caBundle"].as_str().is_some_and(authority::is_bundle) {
        "its caBundle has no certificate with which to verify the replicas".to_owned()
    } else if spec["service"]["port"] == KUBE_PORT {
        let text = format!("it uses port {KUBE_PORT}, where a partitioned replica keeps its clients");
        let advice =
            format!("unless this is a load balancer that checks /readyz, connect to the failover port {FAILOVER_PORT}");
        return Finding { verdict: Verdict::Warning, ..failed(text, advice) };
    } else {
        return ok(format!("v1.coordination.k8s.io goes to port {} of the Service", spec["service"]["port"]));
    };
    failed(problem, CONNECT)
}

fn available(api_service: &Value) -> Finding {
    let mut conditions = api_service["status"]["conditions"].as_array().into_iter().flatten();
    match conditions.find(|condition| condition["type"] == "Available") {
        None => failed("the kube-apiserver has not tried the address yet", "check again, or pass --wait 1m"),
        Some(condition) if condition["status"] == "True" => ok("the kube-apiserver reaches the address"),
        Some(condition) => {
            let message = condition["message"].as_str().unwrap_or("it is not available");
            failed(message, advice::about(message))
        }
    }
}

/// Looks for the leases that replicas publish of themselves. Only this request shows a wrong certificate, because the
/// kube-apiserver verifies none when it sets `Available`.
async fn leases(kubectl: &Kubectl) -> Finding {
    let path = format!("{NAMESPACES}/tenure-system/leases?limit=100");
    let list = match kubectl.get(&path).await {
        Ok(list) => list,
        Err(error) if error.is("ServiceUnavailable") => {
            return kubectl.why_unavailable(&path).await.map_or(error, Error::Said).into();
        }
        Err(error) => return error.into(),
    };
    let items = list["items"].as_array().into_iter().flatten();
    match items.filter(|lease| lease["metadata"]["annotations"]["tenure.dev/state"] == "Held").count() {
        0 => failed(
            "no replica holds a lease in tenure-system, so the response may not come from Tenure",
            "check that --server points to Tenure, and keep server_identity enabled in its configuration",
        ),
        count => ok(format!("they come from Tenure, whose replicas hold {count} in tenure-system")),
    }
}

/// Tries to create a held lease, in a dry run.
async fn try_lease(kubectl: &Kubectl, namespace: &str, name: &str) -> Result<(), Error> {
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": name, "namespace": namespace },
        "spec": { "holderIdentity": name, "leaseDurationSeconds": 15 },
    });
    kubectl.create(&format!("{NAMESPACES}/{namespace}/leases?dryRun=All"), &lease).await
}

async fn components(kubectl: &Kubectl) -> Finding {
    for (user, group) in [
        ("system:kube-scheduler", "system:authenticated"),
        ("system:kube-controller-manager", "system:authenticated"),
        ("system:apiserver", "system:masters"),
    ] {
        if let Err(error) = try_lease(&kubectl.acting_as(user, group), "kube-system", PROBE).await {
            let finding = Finding::from(error);
            return Finding { text: format!("{user} cannot acquire a lease: {}", finding.text), ..finding };
        }
    }
    ok("schedulers, controller managers and kube-apiservers may acquire leases")
}

async fn nodes(kubectl: &Kubectl) -> Finding {
    let node = kubectl.acting_as(&format!("system:node:{PROBE}"), "system:nodes");
    if let Err(error) = try_lease(&node, "kube-node-lease", PROBE).await {
        let finding = Finding::from(error);
        return Finding { text: format!("a node cannot acquire its lease: {}", finding.text), ..finding };
    }
    match try_lease(&node, "kube-node-lease", &format!("{PROBE}-other")).await {
        Ok(()) => failed("a node may write the lease of another node", format!("{POLICY}, and no other for nodes")),
        Err(error) if error.is("Forbidden") => ok("a node may write its own lease, but not another node's"),
        Err(error) => error.into(),
    }
}

/// Tells from the metrics of a kube-apiserver whether it has a store for Leases, which only the flag takes away.
fn flag(metrics: &str) -> Finding {
    const STORES: [&str; 3] = ["apiserver_storage_objects{", "apiserver_resource_objects{", "apiserver_watch_cache_"];
    let stores = || metrics.lines().filter(|line| STORES.iter().any(|name| line.starts_with(name)));
    let advice = format!("start every kube-apiserver with {FLAG}");
    if stores().any(|line| line.contains(r#"resource="leases""#) || line.contains(r#"resource="leases.coordination"#)) {
        failed("the kube-apiserver has a store for Leases in etcd, and uses it whenever it starts", advice)
    } else if stores().next().is_none() {
        Finding { verdict: Verdict::Warning, ..failed("the metrics do not show what is stored in etcd", advice) }
    } else {
        ok("the kube-apiserver that responded keeps no Leases in etcd")
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    use super::{super::address::Address, *};

    #[test]
    fn every_fault_of_an_api_service_is_named() {
        let pem = "-----BEGIN CERTIFICATE-----\nMIEA\n-----END CERTIFICATE-----\n";
        let good = objects::api_service(&Address::of_server("a").unwrap(), &STANDARD.encode(pem));
        assert_eq!(api_service(Some(&good)).verdict, Verdict::Ok);
        for (pointer, value, verdict, text) in [
            ("/spec/service", Value::Null, Verdict::Failed, "from etcd"),
            ("/spec/service/name", json!("other"), Verdict::Failed, "a Service other than"),
            ("/metadata", json!({ "labels": { AUTOMANAGED: "onstart" } }), Verdict::Failed, "will undo it"),
            ("/spec/caBundle", Value::Null, Verdict::Failed, "no certificate"),
            ("/spec/service/port", json!(7403), Verdict::Warning, "partitioned"),
        ] {
            let mut stored = good.clone();
            *stored.pointer_mut(pointer).unwrap() = value;
            let finding = api_service(Some(&stored));
            assert!(finding.verdict == verdict && finding.text.contains(text), "{pointer}: {finding:?}");
        }
    }

    #[test]
    fn only_a_store_for_leases_shows_a_missing_flag() {
        let others = "apiserver_storage_objects{resource=\"leasecandidates.coordination.k8s.io\"} 3\n\
                      apiserver_request_total{resource=\"leases\"} 9\n";
        let stored = format!("{others}apiserver_storage_objects{{resource=\"leases.coordination.k8s.io\"}} 0\n");
        let verdicts = [others, &stored, ""].map(|metrics| flag(metrics).verdict);
        assert_eq!(verdicts, [Verdict::Ok, Verdict::Failed, Verdict::Warning]);
    }

    #[test]
    fn message_of_a_cluster_stays_on_its_line() {
        let condition = json!({ "type": "Available", "status": "False", "message": "a\nok\u{1b}[2K" });
        let text = lines("Available", &available(&json!({ "status": { "conditions": [condition] } })));
        assert!(text.starts_with("failed   Available       a\\nok\\u{1b}[2K\n") && text.lines().count() == 2, "{text}");
    }
}
