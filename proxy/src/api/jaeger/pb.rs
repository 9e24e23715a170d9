//! The messages and services of Jaeger's remote storage API, generated from `proto/`.

#![allow(missing_docs, unreachable_pub, dead_code, clippy::all, clippy::pedantic)]

tonic::include_proto!("jaeger.storage.v2");
