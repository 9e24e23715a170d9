//! Runs the list-and-watch task against a scripted API server.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tricord_http_client::HttpClientConfig;

use super::super::connection::ApiServer;
use super::super::objects::Pod;
use super::*;

/// Accepts the next request and checks the end of its URL.
async fn accept(listener: &TcpListener, expected: &str) -> TcpStream {
    let (stream, _) = timeout(Duration::from_secs(30), listener.accept()).await.unwrap().unwrap();
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).await.unwrap(), 0);
    }
    assert!(head.starts_with("GET /prefix/api/v1/pods?labelSelector=a%3Db&"), "{head}");
    assert!(head.contains(&format!("{expected} HTTP/1.1")), "expected {expected}: {head}");
    reader.into_inner()
}

async fn respond(mut stream: TcpStream, status: u16, lines: &[Value]) {
    let body: String = lines.iter().map(|line| line.to_string() + "\n").collect();
    let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes()).await.unwrap();
}

fn pod(name: &str, version: &str) -> Value {
    json!({"metadata": {"namespace": "n", "name": name, "resourceVersion": version}})
}

#[tokio::test]
async fn paginates_resumes_and_relists() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/prefix/", listener.local_addr().unwrap());
    let http = HttpClientConfig::default().into_settings(std::path::Path::new("/")).unwrap();
    let collection = Collection {
        connection: ConnectionConfig::Direct(Box::new(ApiServer::new(&url, http).unwrap())),
        path: "api/v1/pods".to_owned(),
        selector: ObjectSelector { label: "a=b".to_owned(), field: String::new() },
    };
    let store = Arc::new(ObjectStore::<Pod>::new());
    let task = tokio::spawn(run(collection, Arc::clone(&store)));
    let keys = || store.snapshot().unwrap().keys().cloned().collect::<Vec<_>>();

    let page = json!({"metadata": {"resourceVersion": "5", "continue": "next"}, "items": [pod("a", "1")]});
    respond(accept(&listener, "limit=500").await, 200, &[page]).await;
    let request = accept(&listener, "continue=next").await;
    assert!(store.snapshot().is_none());
    respond(request, 200, &[json!({"metadata": {"resourceVersion": "5"}, "items": [pod("b", "2")]})]).await;

    let events = [
        json!({"type": "ADDED", "object": pod("c", "6")}),
        json!({"type": "DELETED", "object": pod("a", "7")}),
        json!({"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "9"}, "spec": {"containers": null}}}),
    ];
    respond(accept(&listener, "resourceVersion=5").await, 200, &events).await;
    respond(accept(&listener, "resourceVersion=9").await, 503, &[json!({"message": "restarting"})]).await;

    // An outage keeps the objects and the resource version.
    let request = accept(&listener, "resourceVersion=9").await;
    assert_eq!(keys(), ["n/b", "n/c"]);
    assert!(store.status().error.unwrap().ends_with("status 503: restarting"));
    let unchanged = Arc::clone(&store.snapshot().unwrap()["n/c"]);
    respond(request, 200, &[json!({"type": "ERROR", "object": {"status": "Failure", "code": 410}})]).await;

    let page = json!({"metadata": {"resourceVersion": "20"}, "items": [pod("c", "12")]});
    respond(accept(&listener, "limit=500").await, 200, &[page]).await;
    let _request = accept(&listener, "resourceVersion=20").await;
    assert_eq!(keys(), ["n/c"]);
    assert!(Arc::ptr_eq(&unchanged, &store.snapshot().unwrap()["n/c"]));
    assert_eq!(store.status().error, None);
    task.abort();
}
