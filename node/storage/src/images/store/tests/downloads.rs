//! Downloads from a server on the loopback that follows a script of answers.

use super::*;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    task::JoinHandle,
};
use waifud_model::template::{RemoteFile, Validator};

/// Where answers break off.
const CUT: usize = 100_000;

/// Gives one answer on each connection. Returns its URL, and a task that ends with the requests.
async fn server(answers: Vec<Vec<u8>>) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/image", listener.local_addr().unwrap());
    let serve = async move {
        let mut requests = Vec::new();
        for answer in answers {
            let (mut stream, _) =
                tokio::time::timeout(Duration::from_mins(1), listener.accept()).await.unwrap().unwrap();
            let mut request = Vec::with_capacity(4096);
            stream.read_buf(&mut request).await.unwrap();
            requests.push(String::from_utf8(request).unwrap());
            // The client may have seen enough.
            stream.write_all(&answer).await.ok();
        }
        requests
    };
    (url, tokio::spawn(serve))
}

fn answer(head: &str, len: usize, body: &[u8]) -> Vec<u8> {
    [format!("HTTP/1.1 {head}\r\ncontent-length: {len}\r\n\r\n").as_bytes(), body].concat()
}

fn whole(tag: u8, bytes: &[u8]) -> Vec<u8> {
    answer(&format!("200 OK\r\netag: {tag}"), bytes.len(), bytes)
}

fn broken(bytes: &[u8]) -> Vec<u8> {
    answer("200 OK\r\netag: 1", bytes.len(), &bytes[..CUT])
}

fn rest(tag: u8, bytes: &[u8], start: usize) -> Vec<u8> {
    let len = bytes.len();
    answer(
        &format!("206 Part\r\netag: {tag}\r\ncontent-range: bytes {start}-{}/{len}", len - 1),
        len - start,
        &bytes[start..],
    )
}

/// Downloads a file with this checksum or with the tag 1. Returns the result and the requests.
async fn download(
    store: &Store,
    checksum: Option<Checksum>,
    answers: Vec<Vec<u8>>,
) -> (Result<Blake3, ImageError>, Vec<String>) {
    let (url, requests) = server(answers).await;
    let file = RemoteFile { url, checksum, validator: Some(Validator::Tag("1".to_owned())) };
    let result = store.download(&file, &watch::Sender::default()).await;
    (result.map(|image| image.version), requests.await.unwrap())
}

#[tokio::test]
async fn broken_download_continues_whatever_the_server_supports() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let bytes = &image(1);
    for later in [
        vec![rest(2, bytes, CUT)],
        vec![whole(1, bytes)],
        vec![rest(1, bytes, CUT - 1), whole(1, bytes)],
        vec![answer("416 No", 0, b""), whole(1, bytes)],
    ] {
        let (result, requests) = download(&store, Some(sha256(bytes)), [vec![broken(bytes)], later].concat()).await;
        assert_eq!(result.unwrap(), Blake3::of(bytes));
        assert!(requests[1].contains(&format!("range: bytes={CUT}-")), "{requests:?}");
        assert_eq!(names(&store).len(), 2);
    }
}

#[tokio::test]
async fn parts_of_different_files_are_never_joined() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let [old, new] = &[image(1), image(2)];
    let (result, requests) = download(&store, None, vec![broken(old), rest(2, new, CUT), whole(2, new)]).await;
    assert_eq!(result.unwrap(), Blake3::of(new));
    assert!(requests[1].contains("if-range: 1"), "{requests:?}");
    assert_eq!(download(&store, None, vec![broken(old), rest(1, old, CUT)]).await.0.unwrap(), Blake3::of(old));
}

#[tokio::test]
async fn beginning_survives_a_restart_and_is_replaced_if_wrong() {
    let (dir, store) = store(Arc::new(NoPeers));
    let bytes = &image(1);
    let checksum = Some(sha256(bytes));
    download(&store, checksum, vec![broken(&image(2))]).await.0.unwrap_err();
    let store = Store::open(settings(dir.path()), Arc::new(NoPeers)).unwrap();
    let (result, requests) = download(&store, checksum, vec![rest(1, bytes, CUT), whole(1, bytes)]).await;
    assert_eq!(result.unwrap(), Blake3::of(bytes));
    assert!(requests[0].contains("range:") && !requests[1].contains("range:"), "{requests:?}");
}

#[tokio::test]
async fn refused_and_abandoned_downloads_leave_nothing() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let bytes = &image(1);
    for (answer, reason) in [
        (whole(1, b"<html></html>"), "a web page"),
        (whole(1, b""), "empty"),
        (answer("200 OK", 1 << 30, b""), "max_size"),
        (answer("200 OK", CUT, &bytes[..CUT + 9]), "SHA-256"),
    ] {
        let error = download(&store, Some(sha256(bytes)), vec![answer]).await.0.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert_eq!(names(&store), BTreeSet::new());
    }
    download(&store, Some(sha256(bytes)), vec![broken(bytes), broken(bytes)]).await.0.unwrap_err();
    for (age, left) in [(Duration::from_hours(1), 1), (Duration::ZERO, 0)] {
        store.discard_older(age).await.unwrap();
        assert_eq!(names(&store).len(), left);
    }
}

#[tokio::test]
async fn unchanged_file_is_recognised_by_its_date() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let dated = |day| answer(&format!("200 OK\r\nlast-modified: Fri, {day} Dec 2026 10:00:00 GMT"), 1, b"x");
    let (url, requests) = server([18, 18, 11].map(dated).into()).await;
    let file = RemoteFile { url, ..RemoteFile::default() };
    let known = store.probe(&file, None).await.unwrap().unwrap().validator;
    assert_eq!(store.probe(&file, known.as_ref()).await.unwrap(), None);
    assert!(store.probe(&file, known.as_ref()).await.unwrap().is_some(), "an older file has returned");
    assert!(!requests.await.unwrap().concat().contains("if-modified-since"));
}

#[tokio::test]
async fn file_that_is_shorter_than_announced_counts_by_its_checksum() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let bytes = &image(1);
    let end = answer(&format!("416 No\r\ncontent-range: bytes */{}", bytes.len()), 1, b"x");
    let answers = vec![answer("200 OK", bytes.len() + 9, bytes), end];
    assert_eq!(download(&store, Some(sha256(bytes)), answers).await.0.unwrap(), Blake3::of(bytes));
}
