//! Reads Kubernetes objects as YAML from standard input, parses each with its type from k8s-openapi, and prints it as a
//! line of JSON. tests/docker/packages-test.sh checks the Helm chart with it.
//!
//! These types ignore unknown fields and make up missing ones. So an object passes only if parsing does not change it.

use std::io;

use anyhow::{Context as _, bail, ensure};
use openapi5::{
    api::{
        apps::v1::StatefulSet,
        batch::v1::Job,
        core::v1::{ConfigMap, Pod, Service, ServiceAccount},
        policy::v1::PodDisruptionBudget,
        rbac::v1::{Role, RoleBinding},
    },
    serde::{Serialize, de::DeserializeOwned},
    serde_json::{self, Value},
};

fn main() -> anyhow::Result<()> {
    let objects: Vec<Value> = serde_saphyr::from_multiple(&io::read_to_string(io::stdin())?)?;
    ensure!(!objects.is_empty(), "standard input has no objects");
    for object in objects {
        let kind = object["kind"].as_str().context("an object has no kind")?;
        let checked = match kind {
            "ConfigMap" => check::<ConfigMap>(&object),
            "Job" => check::<Job>(&object),
            "Pod" => check::<Pod>(&object),
            "PodDisruptionBudget" => check::<PodDisruptionBudget>(&object),
            "Role" => check::<Role>(&object),
            "RoleBinding" => check::<RoleBinding>(&object),
            "Service" => check::<Service>(&object),
            "ServiceAccount" => check::<ServiceAccount>(&object),
            "StatefulSet" => check::<StatefulSet>(&object),
            _ => bail!("the kind {kind} is unknown: add it to {}", file!()),
        };
        checked.with_context(|| format!("the {kind} {} is not valid", object["metadata"]["name"]))?;
        println!("{object}");
    }
    Ok(())
}

/// Returns an error unless the object is exactly a `T`.
fn check<T: Serialize + DeserializeOwned>(object: &Value) -> anyhow::Result<()> {
    compare("", object, &serde_json::to_value(T::deserialize(object)?)?)
}

/// Returns an error that names the first field that parsing has changed.
fn compare(path: &str, given: &Value, parsed: &Value) -> anyhow::Result<()> {
    match (given, parsed) {
        (Value::Object(given), Value::Object(parsed)) => {
            for (key, value) in given {
                let path = format!("{path}.{key}");
                compare(&path, value, parsed.get(key).with_context(|| format!("{path} is unknown or null"))?)?;
            }
            for key in parsed.keys() {
                ensure!(given.contains_key(key), "{path}.{key} is missing");
            }
        }
        (Value::Array(given), Value::Array(parsed)) if given.len() == parsed.len() => {
            for (index, (given, parsed)) in given.iter().zip(parsed).enumerate() {
                compare(&format!("{path}[{index}]"), given, parsed)?;
            }
        }
        _ => ensure!(given == parsed, "{path} is {given}, but was parsed as {parsed}"),
    }
    Ok(())
}
