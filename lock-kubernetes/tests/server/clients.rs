//! The client or the configuration of an application.

use std::sync::{Arc, Mutex};

use hyper::Request;
use lock_conformance::support::{TIMEOUT, busy, held};
use lock_core::{Locks, Options, backend::Backend};
use lock_kubernetes::{
    KubernetesOptions,
    kube::{
        Client,
        client::{Body, ClientBuilder},
    },
};
use serde_json::Value;
use tower::{service_fn, util::MapRequestLayer};

use crate::support::{admin, claim, config, connect, lease, namespace};

#[tokio::test]
async fn a_second_acquire_and_release_send_two_requests_through_the_applications_client() {
    let (server, methods) = (namespace(), Arc::new(Mutex::new(Vec::new())));
    let seen = methods.clone();
    let note = MapRequestLayer::new(move |request: Request<Body>| {
        seen.lock().unwrap().push(request.method().to_string());
        request
    });
    let client = ClientBuilder::try_from(config(&server)).unwrap().with_layer(&note).build();
    let backend = connect(KubernetesOptions::new().client(client).connect_timeout(TIMEOUT)).await;
    let first = claim("a");
    held(&backend, &first).await;
    busy(&admin(&server).await, &claim("a")).await;
    backend.release(&first).await.unwrap();

    let locks =
        Locks::with_options(backend, Options::default().with_request_timeout(TIMEOUT).with_ttl(10 * TIMEOUT));
    let lock = locks.unwrap().lock("a").unwrap();
    methods.lock().unwrap().clear();
    lock.acquire().await.unwrap().release().await.unwrap();
    assert_eq!(*methods.lock().unwrap(), ["PATCH", "PATCH"]);
}

#[tokio::test]
async fn a_configuration_takes_the_place_of_the_kubeconfig() {
    let server = namespace();
    let options = KubernetesOptions::new().config(config(&server)).connect_timeout(TIMEOUT);
    held(&connect(options).await, &claim("a")).await;
    busy(&admin(&server).await, &claim("a")).await;
}

#[tokio::test]
async fn the_dry_run_of_a_check_has_the_label_of_a_real_lease() {
    let (server, bodies) = (namespace(), Arc::new(Mutex::new(Vec::new())));
    let (real, seen) = (Client::try_from(config(&server)).unwrap(), bodies.clone());
    let service = service_fn(move |request: Request<Body>| {
        let (real, seen, (head, body)) = (real.clone(), seen.clone(), request.into_parts());
        async move {
            let body = body.collect_bytes().await?;
            if head.uri.query() == Some("dryRun=All") {
                seen.lock().unwrap().push(serde_json::from_slice::<Value>(&body).unwrap());
            }
            real.send(Request::from_parts(head, body.into())).await
        }
    });
    let options = KubernetesOptions::new().client(Client::new(service, server.namespace()));
    let backend = connect(options.connect_timeout(TIMEOUT)).await;
    backend.server_info().await.unwrap();
    held(&backend, &claim("a")).await;
    assert_eq!(bodies.lock().unwrap()[0]["metadata"]["labels"], lease(&server, "a")["metadata"]["labels"]);
}
