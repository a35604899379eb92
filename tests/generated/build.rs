//! Generates the gRPC code and the descriptor set for reflection. protox is pure Rust, so protoc is not needed.

use std::{env, error::Error, fmt::Write as _, fs, path::PathBuf};

use protox::prost_reflect::prost_types::FileDescriptorSet;

const PROTOS: &str = "../../proto/proto";
const PUBLIC: &[&str] = &["tenure/v1/lease.proto", "tenure/v1/cluster.proto", "tenure/v1/access.proto"];
const PEER: &[&str] = &["tenure/peer/v1/peer.proto", "tenure/peer/v1/log.proto", "tenure/peer/v1/pages.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={PROTOS}");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    // Reflection shows the public package only: the messages between replicas are no API.
    let mut public = protox::Compiler::new([PROTOS])?;
    public.include_imports(true).include_source_info(true).open_files(PUBLIC)?;
    // The compiler encodes the set itself, because the types of prost would drop the options with the HTTP routes.
    fs::write(out.join("tenure_v1.bin"), public.encode_file_descriptor_set())?;
    fs::write(out.join("methods.rs"), methods(&public.file_descriptor_set())?)?;
    let all = protox::compile([PUBLIC, PEER].concat(), [PROTOS])?;
    tonic_prost_build::configure()
        .bytes(".tenure.v1.Lease.holder_data")
        .bytes(".tenure.v1.AcquireRequest.holder_data")
        .boxed(".tenure.v1.Renewed.data_error")
        .boxed(".tenure.v1.Lease.results")
        .boxed(".tenure.v1.Lease.job")
        .boxed(".tenure.v1.Hold.ending")
        .boxed(".tenure.v1.Ending.yield_request")
        .boxed(".tenure.v1.Ending.revocation")
        .boxed(".tenure.v1.Ending.outage")
        .boxed(".tenure.peer.v1.Release.report")
        .boxed(".tenure.peer.v1.Report.report")
        .bytes(".tenure.peer.v1")
        .compile_fds(all)?;
    Ok(())
}

/// Writes an enum of all methods of the public API, so that code which must know every method can match on it.
fn methods(public: &FileDescriptorSet) -> Result<String, std::fmt::Error> {
    let (mut variants, mut paths) = (String::new(), String::new());
    for file in public.file.iter().filter(|file| file.package() == "tenure.v1") {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let variant = format!("{}{}", service.name().trim_end_matches("Service"), method.name());
                writeln!(variants, "    /// `{path}`\n    {variant},")?;
                writeln!(paths, "            \"{path}\" => Self::{variant},")?;
            }
        }
    }
    Ok(format!(
        "/// The methods of the public API.\n\
         #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]\npub enum Method {{\n{variants}}}\n\n\
         impl Method {{\n    /// Returns the method with this path, for example `/tenure.v1.LeaseService/Acquire`.\n    \
         pub fn from_path(path: &str) -> Option<Self> {{\n        Some(match path {{\n{paths}            \
         _ => return None,\n        }})\n    }}\n}}\n"
    ))
}
