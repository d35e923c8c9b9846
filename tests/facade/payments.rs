//! The service of the example `payments` charges no order twice.

#[allow(dead_code, reason = "the tests do not call the example's `main`")]
#[path = "../../examples/payments.rs"]
mod example;

use std::{sync::Arc, time::Duration};

use example::{PaymentError, Provider, Shop, click, serve};
use lock_conformance::{Server, servers::Postgres, support::TIMEOUT};
use tokio::{
    net::TcpListener,
    spawn,
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// A provider that lets the test answer each charge. It ignores idempotency keys, so that it hides no second charge.
struct Manual(mpsc::UnboundedSender<(String, oneshot::Sender<Result<(), PaymentError>>)>);

impl Provider for Manual {
    async fn charge(&self, key: String) -> Result<(), PaymentError> {
        let (answer, answered) = oneshot::channel();
        self.0.send((key, answer)).unwrap();
        answered.await.unwrap()
    }
}

#[tokio::test]
async fn no_order_is_charged_twice_in_memory() {
    timeout(2 * TIMEOUT, charge_orders("memory:payments")).await.unwrap();
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn no_order_is_charged_twice_on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    let url = format!("{}&request_timeout=30s&connect_timeout=30s", server.url(None));
    timeout(2 * TIMEOUT, charge_orders(&url)).await.unwrap();
}

async fn charge_orders(url: &str) {
    let ((provider, mut charges), paid) = (mpsc::unbounded_channel(), Arc::default());
    let replica = async || {
        let locks = polylock::connect(url).await.unwrap();
        let shop = Shop { locks, provider: Manual(provider.clone()), paid: Arc::clone(&paid) };
        let (listener, shutdown) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), CancellationToken::new());
        (listener.local_addr().unwrap(), shutdown.clone(), spawn(serve(listener, shop, shutdown)))
    };
    let ((one, shutdown, service), (other, ..)) = (replica().await, replica().await);
    let mut start_paying = async |order| {
        let customer = spawn(click(one, order));
        let (key, answer) = charges.recv().await.unwrap();
        assert_eq!(key, format!("order-{order}"));
        (customer, answer)
    };

    // Concurrent payments are turned away by both replicas.
    let (customer, answer) = start_paying(1).await;
    assert_eq!(tokio::try_join!(click(one, 1), click(other, 1)).unwrap(), ("409".into(), "409".into()));
    answer.send(Ok(())).unwrap();
    assert_eq!(customer.await.unwrap().unwrap(), "200");

    // A failed payment can be tried again.
    for (result, status) in [(Err(PaymentError::Declined), "402"), (Ok(()), "200")] {
        let (customer, answer) = start_paying(2).await;
        answer.send(result).unwrap();
        assert_eq!(customer.await.unwrap().unwrap(), status);
    }

    // A payment outlasts both its customer's connection and the start of a shutdown.
    let (customer, answer) = start_paying(3).await;
    customer.abort();
    shutdown.cancel();
    sleep(Duration::from_millis(500)).await;
    answer.send(Ok(())).expect("the payment was cancelled");
    service.await.unwrap().unwrap();

    for order in 1..=3 {
        tokio::select! {
            status = click(other, order) => assert_eq!(status.unwrap(), "200"),
            charge = charges.recv() => panic!("charged twice: {charge:?}"),
        }
    }
}
