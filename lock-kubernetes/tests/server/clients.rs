//! The client or the configuration of an application.

use std::sync::{Arc, Mutex};

use hyper::Request;
use lock_conformance::{
    servers::Kubernetes,
    support::{TIMEOUT, busy, held},
};
use lock_core::{Locks, Options, backend::Backend};
use lock_kubernetes::{
    KubernetesOptions,
    kube::{
        Config,
        client::{Body, ClientBuilder},
        config::Kubeconfig,
    },
};
use tower::util::MapRequestLayer;

use crate::support::{admin, claim, connect, namespace};

fn config(server: &Kubernetes) -> Config {
    let kubeconfig =
        Kubeconfig::read_from(server.kubeconfig(Kubernetes::ADMIN_TOKEN, None).unwrap()).unwrap();
    let mut config = Config::try_from(kubeconfig).unwrap();
    (config.default_retry, config.proxy_url) = (false, None);
    config
}

#[tokio::test]
async fn a_second_acquire_and_release_send_two_requests_through_the_applications_client() {
    // An application with two rustls providers must choose one. Ignore the error if another test has already done so.
    #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
    let _ = rustls::crypto::ring::default_provider().install_default();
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
