//! The node's own transfers with an engine whose requests take long.

use super::chunks::Members;
use super::*;
use crate::objects::{ObjectStore, THREADS};
use std::collections::BTreeMap;
use std::sync::Mutex;

#[derive(Debug, Default)]
struct DistantEngine {
    objects: Mutex<BTreeMap<String, Vec<u8>>>,
    in_flight: AtomicUsize,
    most_in_flight: AtomicUsize,
}

impl DistantEngine {
    fn delay(&self) {
        let count = self.in_flight.fetch_add(1, Ordering::SeqCst) + 1;
        self.most_in_flight.fetch_max(count, Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(500));
        self.in_flight.fetch_sub(1, Ordering::SeqCst);
    }

    fn take_most(&self) -> usize {
        self.most_in_flight.swap(0, Ordering::SeqCst)
    }
}

impl ObjectStore for DistantEngine {
    fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()> {
        self.delay();
        self.objects.lock().unwrap().insert(name.to_owned(), object);
        Ok(())
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        self.delay();
        self.objects.lock().unwrap().get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn delete_all(&self, names: &[String]) -> io::Result<()> {
        self.objects.lock().unwrap().retain(|name, _| !names.contains(name));
        Ok(())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        Ok(self.objects.lock().unwrap().keys().filter(|name| name.starts_with(folder)).cloned().collect())
    }

    fn upload_address(&self, _: &str, _: u64) -> Option<String> {
        None
    }

    fn download_address(&self, _: &str) -> Option<String> {
        None
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receiving_reading_and_sending_have_more_requests_in_flight() {
    let dir = tempfile::tempdir().unwrap();
    let (first, distant, last) = (store(&dir, "first"), store(&dir, "distant"), store(&dir, "last"));
    let engine = Arc::new(DistantEngine::default());
    distant.set_engine(Arc::<DistantEngine>::clone(&engine));
    let bytes = noise(0, 80 << 20);
    let digest = first.put_bytes(Bytes::from(bytes.clone())).await.unwrap().digest;
    let copy = async |from: &ArtifactStore, to: &ArtifactStore| {
        from.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
        Members::of(&[(THERE, from)]).fetcher(to).fetch(THERE, TASK, digest, u64::MAX).await.unwrap();
    };

    copy(&first, &distant).await;
    let receiving = engine.take_most();
    assert!(read(&distant, &digest).await == bytes);
    let reading = engine.take_most();
    copy(&distant, &last).await;
    let sending = engine.take_most();

    assert!(read(&last, &digest).await == bytes);
    assert!([receiving, reading, sending].iter().all(|most| *most > THREADS), "{receiving} {reading} {sending}");
}
