//! Exports Prometheus metrics for wait times, hold times and lost locks.
//!
//! ```text
//! cargo run --example metrics --features metrics
//! cargo run --example metrics --features metrics,redis -- redis://127.0.0.1
//! ```

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::{error::Error, time::Duration};

use metrics_exporter_prometheus::PrometheusBuilder;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).unwrap_or_else(|| {
        eprintln!("No URL was given, so the locks exclude only tasks of this process.");
        "memory:".into()
    });
    let prometheus =
        PrometheusBuilder::new().set_buckets(&[0.001, 0.01, 0.1, 1.0, 10.0])?.install_recorder()?;
    // Group the locks by their first path segment, so that `orders/42` gets the label `orders`.
    let observer = polylock::metrics::observer(|name| name.split('/').next().unwrap_or(name));
    let locks = polylock::connect(&url).await?.with_observer(observer)?;

    for order in 0..20 {
        let guard = locks.lock(format!("orders/{order}"))?.acquire().await?;
        guard.run(async { println!("charging order {order}") }).await?;
        guard.release().await?;
    }

    // This also waits for the observer. A web service would answer `GET /metrics` with the text instead.
    locks.close(Duration::from_secs(5)).await;
    print!("{}", prometheus.render());
    Ok(())
}
