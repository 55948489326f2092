//! Several nodes that copy an image from one holder at the same time.

use super::*;
use std::sync::{OnceLock, atomic::AtomicU64};

/// The stores of all nodes, and the bytes that the first one has sent.
#[derive(Debug, Default)]
struct Network {
    stores: OnceLock<BTreeMap<NodeId, Arc<Store>>>,
    sent: AtomicU64,
}

/// The network as one node uses it.
#[derive(Debug)]
struct Link(NodeId, Arc<Network>);

#[async_trait]
impl ImagePeers for Link {
    async fn holders(&self, _: Blake3) -> Vec<NodeId> {
        vec![node(1)]
    }

    async fn open(&self, to: NodeId) -> io::Result<(PeerReader, PeerWriter)> {
        let (from, network) = (self.0, self.1.clone());
        let store = network.stores.get().unwrap().get(&to).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
        let [(writer, questions), (answers, reader)] = [(); 2].map(|()| tokio::io::duplex(64 << 10));
        tokio::spawn(async move { store.serve_blocks(from, questions, answers).await });
        let count = move |bytes: &[u8]| {
            network.sent.fetch_add(if to == node(1) { bytes.len() as u64 } else { 0 }, Ordering::Relaxed);
        };
        Ok((Box::new(tokio_util::io::InspectReader::new(reader, count)), Box::new(writer)))
    }
}

/// Lets four nodes copy an image, of which the others can reach the first `reachable`. Returns how many times the holder
/// has sent it.
async fn times_sent(reachable: usize) -> u64 {
    let (_dir, holder, wanted) = holder().await;
    let network = Arc::new(Network::default());
    let copiers = [2, 3, 4, 5].map(|n| {
        let (dir, store) = store(Arc::new(Link(node(n), network.clone())));
        (dir, (node(n), Arc::new(store)))
    });
    let stores = copiers.iter().map(|(_, store)| store.clone());
    network.stores.set(stores.take(reachable).chain([(node(1), holder)]).collect()).unwrap();
    for path in futures::future::join_all(copiers.iter().map(|(_, (_, store))| store.ensure(&wanted))).await {
        assert_eq!(Blake3::of(&fs::read(path.unwrap()).unwrap()), wanted.version);
    }
    network.sent.load(Ordering::Relaxed) / wanted.size.as_bytes()
}

#[tokio::test]
async fn nodes_pass_parts_on_to_each_other() {
    // It is once, unless this machine is so busy that nodes stop waiting for each other.
    assert!(times_sent(4).await < 4);
}

#[tokio::test]
async fn holder_sends_the_parts_that_other_nodes_do_not() {
    assert_eq!(times_sent(0).await, 4);
}
