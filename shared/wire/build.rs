//! Compiles the protobuf definitions with protox, so that the build does not need `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = ["proto/datanode.proto", "proto/metadata.proto"];
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(files, ["proto"])?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    Ok(())
}
