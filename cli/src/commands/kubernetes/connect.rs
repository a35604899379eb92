//! `tenure kubernetes connect` and `tenure kubernetes disconnect`.

use serde_json::{Value, json};

use super::{
    address::Address,
    args::{ConnectArgs, Part},
    authority,
    kubectl::Kubectl,
    objects::{self, API_SERVICE, FLAG, Place, SERVICE},
    settings,
};
use crate::{
    base::{fail::Failed, note::note},
    commands::global::Global,
    output::print::{Output, Printer, yaml},
};

/// The number of attempts to write an object. The kube-apiserver writes the status of an APIService at any time.
const ATTEMPTS: usize = 5;

pub(super) async fn connect(printer: Printer, global: &Global, args: ConnectArgs) -> Result<(), Failed> {
    match (args.print, args.replicas.is_empty()) {
        (Some(Part::Balancer), true) => Err(usage("--print balancer needs --replicas, such as a,b,c")),
        (Some(Part::Balancer), false) => printer.text(&settings::balancer(server(&args)?, &args.replicas)),
        (_, false) => Err(usage("--replicas is only for --print balancer")),
        (Some(Part::Policy), _) => printer.text(settings::POLICY),
        (Some(Part::Config), _) => printer.text(settings::CONFIG),
        (Some(Part::Objects) | None, _) => {
            let server = server(&args)?;
            let ca = global.ca.as_ref().ok_or_else(|| {
                usage("pass --ca with Tenure's CA certificate: a kube-apiserver connects only with TLS")
            })?;
            let bundle = authority::bundle(ca).map_err(Failed::Usage)?;
            let both = [objects::service(server), objects::api_service(server, &bundle)];
            if args.apply {
                return apply(printer, &Kubectl::new(&args.cluster, global), &both).await;
            }
            if printer.output == Some(Output::Json) {
                return printer.document(&json!({ "apiVersion": "v1", "kind": "List", "items": both }));
            }
            let steps = if args.print.is_none() { settings::other_steps() } else { String::new() };
            printer.text(&format!("{steps}{}---\n{}", yaml(&both[0]), yaml(&both[1])))
        }
    }
}

fn usage(text: &str) -> Failed {
    Failed::Usage(text.to_owned())
}

fn server(args: &ConnectArgs) -> Result<&Address, Failed> {
    let missing = "pass --server with the address of a load balancer, or a DNS name that resolves to all replicas";
    args.server.as_ref().ok_or_else(|| usage(missing))
}

async fn find(kubectl: &Kubectl, place: Place) -> Result<Option<Value>, Failed> {
    kubectl.find(&place.path()).await.map_err(|error| error.about(place.title))
}

async fn apply(printer: Printer, kubectl: &Kubectl, [service, api_service]: &[Value; 2]) -> Result<(), Failed> {
    if find(kubectl, SERVICE).await?.is_some_and(|stored| objects::external_name(&stored).is_none()) {
        let title = SERVICE.title;
        return Err(Failed::Refused(format!(
            "{title} exists, but is not an ExternalName Service: delete it if nothing needs it"
        )));
    }
    let was_local = find(kubectl, API_SERVICE).await?.is_some_and(|stored| stored["spec"]["service"].is_null());
    for (place, object) in [(SERVICE, service), (API_SERVICE, api_service)] {
        printer.line(&format!("{} {}", place.title, write(kubectl, place, object).await?))?;
    }
    if was_local {
        note(&format!(
            "The Leases were in etcd. Restart every kube-apiserver with {FLAG} before schedulers and controller \
             managers run again."
        ));
    }
    Ok(())
}

/// Creates or changes an object, and returns the word for what it has done.
async fn write(kubectl: &Kubectl, place: Place, wanted: &Value) -> Result<&'static str, Failed> {
    for _ in 0..ATTEMPTS {
        let written = match find(kubectl, place).await? {
            None => kubectl.create(place.collection, wanted).await.map(|()| "created"),
            Some(stored) => {
                let object = objects::changed(&stored, wanted);
                if is_stored(&object, &stored) {
                    return Ok("unchanged");
                }
                kubectl.replace(&place.path(), &object).await.map(|()| "changed")
            }
        };
        match written {
            Err(error) if error.is("Conflict") || error.is("AlreadyExists") => {}
            written => return written.map_err(|error| error.about(place.title)),
        }
    }
    Err(Failed::Refused(format!("{} was changed by another client {ATTEMPTS} times: try again", place.title)))
}

/// Tells whether a write would change nothing. The stored object also has the defaults of Kubernetes.
fn is_stored(object: &Value, stored: &Value) -> bool {
    let mut fields = object["spec"].as_object().into_iter().flatten();
    object["metadata"] == stored["metadata"] && fields.all(|(key, value)| stored["spec"][key] == *value)
}

/// Deletes the two objects, but no others of the same names.
pub(super) async fn disconnect(printer: Printer, kubectl: &Kubectl) -> Result<(), Failed> {
    for place in [API_SERVICE, SERVICE] {
        let outcome = match find(kubectl, place).await? {
            None => "does not exist",
            Some(stored) if objects::leads_to_tenure(&stored) || objects::external_name(&stored).is_some() => {
                kubectl.delete(&place.path()).await.map_err(|error| error.about(place.title))?;
                "deleted"
            }
            Some(_) => "does not point to Tenure, so it was not deleted",
        };
        printer.line(&format!("{} {outcome}", place.title))?;
    }
    note(&format!("A kube-apiserver serves Leases from etcd again once it has started without {FLAG}."));
    Ok(())
}
