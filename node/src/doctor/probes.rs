//! Findings of other parts of the daemon. A part that can fail implements [`Probe`] in its own module, and the composition root adds
//! it to the doctor. All probes run at the same time, each within [`WITHIN`].

use super::WITHIN;
use futures::future::join_all;
use parking_lot::Mutex;
use std::{fmt::Debug, sync::Arc};
use waifud_api::doctor::Finding;
use waifud_control::ports::Probe;

#[derive(Debug, Default)]
pub(super) struct Probes(Mutex<Vec<Arc<dyn Probe>>>);

impl Probes {
    pub(super) fn add(&self, probe: Arc<dyn Probe>) {
        self.0.lock().push(probe);
    }

    /// The findings of all probes, in the order in which the probes were added.
    pub(super) async fn findings(&self) -> Vec<Finding> {
        let probes = self.0.lock().clone();
        let asked = probes.iter().map(|probe| async {
            let late = format!("no answer in {} s", WITHIN.as_secs());
            tokio::time::timeout(WITHIN, probe.findings())
                .await
                .unwrap_or_else(|_| vec![Finding::unknown(probe.check(), late)])
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use std::future;
    use waifud_api::doctor::Check;

    #[derive(Debug)]
    struct Hangs;

    #[async_trait]
    impl Probe for Hangs {
        fn check(&self) -> Check {
            Check::Pools
        }

        async fn findings(&self) -> Vec<Finding> {
            future::pending().await
        }
    }

    #[derive(Debug)]
    struct Well;

    #[async_trait]
    impl Probe for Well {
        fn check(&self) -> Check {
            Check::Mesh
        }

        async fn findings(&self) -> Vec<Finding> {
            vec![Finding::well(Check::Mesh, "all nodes answer")]
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_probe_does_not_hide_the_others() {
        let probes = Probes::default();
        probes.add(Arc::new(Hangs));
        probes.add(Arc::new(Well));
        let found: Vec<_> = probes.findings().await.iter().map(|f| (f.name(), f.seen.clone())).collect();
        assert_eq!(found[0], ("pools".to_owned(), "no answer in 2 s".to_owned()));
        assert_eq!(found[1], ("mesh".to_owned(), "all nodes answer".to_owned()));
    }
}
