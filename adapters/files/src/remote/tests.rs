//! Transfers against a scripted HTTP server. The end-to-end tests use a real S3 server.

mod fencing;
mod strict;

use super::*;
use cpi::ids::ContentDigest;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Mutex;
use strict::StrictBucket;

/// Serves one request on each connection, and records the requests' heads in lower case.
struct Server {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// `respond` receives the request's number, from 0, and its head.
    fn start(respond: impl Fn(usize, &str) -> String + Send + 'static) -> Self {
        Self::serve(move |number, head, _| respond(number, &head.to_lowercase()))
    }

    /// A [`StrictBucket`], except for the requests to which `intercept` responds.
    fn bucket(intercept: impl Fn(usize, &str) -> Option<String> + Send + 'static) -> Self {
        let mut bucket = StrictBucket::default();
        Self::serve(move |number, head, body| intercept(number, head).unwrap_or_else(|| bucket.respond(head, body)))
    }

    fn serve(mut respond: impl FnMut(usize, &str, &[u8]) -> String + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        std::thread::spawn(move || {
            for (number, connection) in listener.incoming().enumerate() {
                let mut reader = BufReader::new(connection.unwrap());
                let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let head = lines.collect::<Vec<_>>().join("\n");
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                let mut body = Vec::new();
                let _ = reader.by_ref().take(length.unwrap_or(0)).read_to_end(&mut body);
                requests.lock().unwrap().push(head.to_lowercase());
                let _ = reader.get_mut().write_all(respond(number, &head, &body).as_bytes());
            }
        });
        server
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    /// Settings with this server as the S3 endpoint.
    fn settings(&self) -> Settings {
        let id = ("AWS_ACCESS_KEY_ID", "key-id");
        settings(&[("AWS_ENDPOINT_URL", &self.url), id, ("AWS_SECRET_ACCESS_KEY", "key-secret\r\n")])
    }
}

fn settings(env: &[(&str, &str)]) -> Settings {
    Settings {
        env: env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        ..Settings::default()
    }
}

fn response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

/// A response whose last `missing` bytes never arrive.
fn broken(mut response: String, missing: usize) -> String {
    response.truncate(response.len() - missing);
    response
}

fn fetch(from: &str, digest: Option<&str>, settings: &Settings) -> Result<String, Reason> {
    let root = tempfile::tempdir().unwrap();
    let digest = digest.map(|content| ContentDigest::of(content.as_bytes()));
    let input = Download { path: "in/file".into(), from: from.into(), digest, executable: false };
    download(root.path(), &[input], settings, &mut |_| ())?;
    Ok(fs::read_to_string(root.path().join("in/file")).unwrap())
}

fn listing(keys: &[&str]) -> String {
    let contents: String = keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect();
    response(200, "", &format!("<ListBucketResult>{contents}</ListBucketResult>"))
}

#[test]
fn a_missing_key_that_looks_like_a_pattern_is_explained() {
    let server = Server::start(|number, _| response(if number == 0 { 200 } else { 404 }, "", "content"));
    assert_eq!(fetch("s3://b/*.txt", None, &server.settings()).unwrap(), "content");
    let reason = fetch("s3://b/*.txt", None, &server.settings()).unwrap_err();
    assert!(reason.detail.contains("patterns are not supported in s3:// inputs"), "{reason}");
}

#[test]
fn a_broken_download_resumes_and_starts_over_if_the_content_has_changed() {
    let server = Server::start(|number, _| match number {
        0 => broken(response(200, "etag: \"a\"\r\n", "0123456789"), 6),
        1 => response(503, "", ""),
        2 => broken(response(206, "etag: \"a\"\r\ncontent-range: bytes 4-9/10\r\n", "456789"), 2),
        3 => response(412, "", ""),
        4 => broken(response(200, "etag: \"b\"\r\n", "abcdef"), 3),
        _ => response(206, "content-range: bytes 3-5/6\r\n", "def"),
    });
    assert_eq!(fetch(&server.url, Some("abcdef"), &Settings::default()).unwrap(), "abcdef");
    let requests = server.requests();
    assert!(requests[2].contains("range: bytes=4-9") && requests[2].contains("if-match: \"a\""), "{requests:?}");
    assert!(requests[3].contains("range: bytes=8-9") && !requests[4].contains("range"), "{requests:?}");
}

#[test]
fn a_file_that_is_served_only_in_ranges_is_read_from_renewed_addresses() {
    // Each address serves one request, and at most four bytes. The third has expired before it is used.
    let cdn = Server::start(|number, head| {
        let range = head.lines().find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-'));
        match range {
            _ if number == 2 || !head.contains(&format!("signature={number} ")) => response(403, "", ""),
            None | Some((_, "")) => response(400, "", ""),
            Some((first, _)) => {
                let first: usize = first.parse().unwrap();
                let last = (first + 3).min(9);
                response(206, &format!("content-range: bytes {first}-{last}/10\r\n"), &"0123456789"[first..=last])
            }
        }
    });
    let hub =
        Server::start(move |number, _| response(302, &format!("location: {}/?signature={number}\r\n", cdn.url), ""));

    assert_eq!(fetch(&hub.url, None, &Settings::default()).unwrap(), "0123456789");
    assert_eq!(hub.requests().len(), 5);
}

#[test]
fn a_download_that_has_begun_outlasts_an_outage() {
    let server = Server::start(|number, _| match number {
        0 => broken(response(200, "etag: \"a\"\r\n", "abcdef"), 3),
        1..12 => response(503, "", ""),
        _ => response(206, "content-range: bytes 3-5/6\r\n", "def"),
    });
    assert_eq!(fetch(&server.url, None, &Settings::default()).unwrap(), "abcdef");
}

#[test]
fn a_server_without_ranges_is_read_again_a_bounded_number_of_times() {
    let server = Server::start(|number, _| broken(response(200, "etag: \"a\"\r\n", "content"), 2 - number.min(2)));
    assert_eq!(fetch(&server.url, None, &Settings::default()).unwrap(), "content");
    let server = Server::start(|_, _| broken(response(200, "", "content"), 2));
    assert_eq!(fetch(&server.url, None, &Settings::default()).unwrap_err().code, ReasonCode::TransferFailed);
    assert_eq!(server.requests().len(), 8);
}

#[test]
fn content_is_verified_by_the_digest_or_the_servers_checksum() {
    let md5 = "etag: \"900150983cd24fb0d6963f7d28e17f72\"\r\n";
    let sha256 = "x-amz-checksum-sha256: ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=\r\n";
    for headers in [md5, sha256, "x-amz-checksum-crc32: NSRBwg==\r\n", "x-amz-checksum-crc32c: Nks/tw==\r\n"] {
        let server = Server::start(move |number, _| response(200, headers, if number == 0 { "abc" } else { "abd" }));
        assert_eq!(fetch("s3://b/k", None, &server.settings()).unwrap(), "abc");
        assert_eq!(fetch("s3://b/k", None, &server.settings()).unwrap_err().code, ReasonCode::InputCorrupt);
        assert_eq!(fetch(&server.url, Some("abc"), &server.settings()).unwrap_err().code, ReasonCode::InputCorrupt);
    }
    let server =
        Server::start(move |_, _| response(200, &format!("{md5}x-amz-server-side-encryption: aws:kms\r\n"), "x"));
    assert_eq!(fetch("s3://b/k", None, &server.settings()).unwrap(), "x");
}

#[test]
fn credentials_reach_neither_another_host_nor_a_reason() {
    let other = Server::start(|_, head| response(403, "", &format!("<Code>AccessDenied</Code>{head}")));
    let location = format!("location: {}/moved?signature=hidden\r\n", other.url);
    let first = Server::start(move |_, _| response(302, &location, ""));
    let url = format!("{}/data?token=private", first.url.replace("://", "://user:password@"));
    let reason = fetch(&url, None, &Settings::default()).unwrap_err();
    let expected = format!("{}/data: the server responded with 403 Forbidden, AccessDenied (8 attempts)", first.url);
    assert_eq!(reason, Reason::new(ReasonCode::ObjectMissing, expected));
    assert!(first.requests()[0].contains("authorization"));
    assert!(!other.requests()[0].contains("authorization") && !other.requests()[0].contains("private"));
    let reason = fetch("s3://b/k", None, &other.settings()).unwrap_err();
    assert_eq!(reason.detail, "s3://b/k: the server responded with 403 Forbidden, AccessDenied");
}

#[test]
fn redirects_are_bounded_and_never_leave_https() {
    let server = Server::start(|_, _| response(302, "location: /again\r\n", ""));
    assert!(fetch(&server.url, None, &Settings::default()).unwrap_err().detail.ends_with("too many redirects"));
    let [plain, secure] = ["http://a.test", "https://a.test"].map(|url| reqwest::Url::parse(url).unwrap());
    assert!(http::check_redirect(std::slice::from_ref(&plain), &secure).is_ok());
    assert!(http::check_redirect(&[secure], &plain).is_err());
}

#[test]
fn the_runs_proxy_is_used_unless_the_host_is_excepted() {
    let (proxy, server) =
        (Server::start(|_, _| response(200, "", "proxy")), Server::start(|_, _| response(200, "", "direct")));
    assert_eq!(fetch(&server.url, None, &settings(&[("http_proxy", &proxy.url)])).unwrap(), "proxy");
    let excepted = settings(&[("HTTP_PROXY", &proxy.url), ("NO_PROXY", "127.0.0.1")]);
    assert_eq!(fetch(&server.url, None, &excepted).unwrap(), "direct");
}

#[test]
fn a_download_that_the_ledger_refuses_writes_nothing() {
    let server = Server::start(|number, _| match number {
        0 => "HTTP/1.1 200 OK\r\ncontent-length: 1000000000000\r\n\r\nx".to_owned(),
        1 => "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nno length is stated".to_owned(),
        _ => {
            let object = "<Contents><Key>p/a</Key><Size>1000000000000</Size></Contents>";
            response(200, "", &format!("<ListBucketResult>{object}</ListBucketResult>"))
        }
    });
    let settings = Settings { bytes_max: Some(u64::MAX), ..server.settings() };

    for (from, free_bytes) in [(server.url.as_str(), 1 << 30), (server.url.as_str(), 0), ("s3://b/p/", 1 << 30)] {
        let root = tempfile::tempdir().unwrap();
        let claim = crate::space::Ledger::simulated(free_bytes).empty_claim();
        let input = Download { path: "in".into(), from: from.into(), digest: None, executable: false };

        let options = RunOptions { downloads: vec![input], ..RunOptions::default() };

        let reason = download_for_run(root.path(), &options, Some(claim), &settings, &mut |_| ()).unwrap_err();
        assert_eq!(reason.code, ReasonCode::DiskFull, "{reason}");
        assert!(fs::read(root.path().join("in")).unwrap_or_default().is_empty());
    }
    assert_eq!(server.requests().len(), 3);
}

#[test]
fn a_later_run_gets_the_content_of_the_first_or_fails() {
    let server = Server::start(|number, _| response(200, "", if number < 2 { "first order" } else { "other order" }));
    let input = Download { path: "corpus.txt".into(), from: server.url.clone(), digest: None, executable: false };
    let options = RunOptions { downloads: vec![input], ..RunOptions::default() };
    let run = |settings: &Settings| {
        let root = tempfile::tempdir().unwrap();
        download_for_run(root.path(), &options, None, settings, &mut |_| ())
    };

    let first = run(&settings(&[])).unwrap();
    let pinned = settings(&[(DOWNLOADS_DIGEST_VARIABLE, &first.to_string())]);
    assert_eq!(run(&pinned).unwrap(), first);

    let reason = run(&pinned).unwrap_err();
    assert_eq!(reason.code, ReasonCode::InputCorrupt);
    assert!(reason.detail.contains("corpus.txt"), "{reason}");
}

#[test]
fn downloads_stay_in_the_folder_and_within_the_storage_limit() {
    for key in ["p/../../x", "p//x", "p/a/../../../x", "other/x"] {
        let server = Server::start(move |_, _| listing(&[key]));
        assert_eq!(fetch("s3://b/p/", None, &server.settings()).unwrap_err().code, ReasonCode::UnsafePath, "{key}");
        assert_eq!(server.requests().len(), 1);
    }
    let server = Server::start(|_, _| "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nno length is stated".to_owned());
    let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
    let input = Download { path: "link/file".into(), from: server.url.clone(), digest: None, executable: false };
    let reason = download(root.path(), &[input], &Settings::default(), &mut |_| ()).unwrap_err();
    assert_eq!((reason.code, fs::read_dir(outside.path()).unwrap().count()), (ReasonCode::UnsafePath, 0));
    let limited = Settings { bytes_max: Some(10), ..Settings::default() };
    assert!(fetch(&server.url, None, &limited).unwrap_err().detail.contains("`storage` of 10 B: "));

    // A prefix is measured before any object is fetched.
    let server = Server::start(|number, _| {
        let next = if number == 0 { "<NextContinuationToken>t</NextContinuationToken>" } else { "" };
        let object = "<Contents><Key>p/a</Key><Size>1073741824</Size></Contents>";
        response(200, "", &format!("<ListBucketResult>{object}{next}</ListBucketResult>"))
    });
    let reason = fetch("s3://b/p/", None, &Settings { bytes_max: Some(1 << 30), ..server.settings() }).unwrap_err();
    assert!(reason.detail.contains("of 1 GiB: set `resources.storage` to 2 GiB"), "{reason}");
    assert_eq!(server.requests().len(), 2);
}

#[test]
fn the_bucket_is_addressed_as_the_endpoint_needs() {
    let address =
        |url, env: &[(&str, &str)]| s3::Store::open(url, &settings(env)).unwrap().0.bucket().base_url().to_string();
    assert_eq!(address("s3://b/k", &[]), "https://b.s3.us-east-1.amazonaws.com/");
    assert_eq!(address("s3://a.b/k", &[("AWS_REGION", "cn-north-1")]), "https://s3.cn-north-1.amazonaws.com.cn/a.b/");
    let endpoint = ("AWS_ENDPOINT_URL", "store.test:9000");
    assert_eq!(address("s3://b", &[endpoint]), "https://store.test:9000/b/");
    assert_eq!(address("s3://b", &[endpoint, ("AWS_S3_ADDRESSING_STYLE", "virtual")]), "https://b.store.test:9000/");

    let server = Server::start(|_, head| match head.contains("eu-west-1") {
        true => response(200, "", "found"),
        false => response(301, "x-amz-bucket-region: eu-west-1\r\n", ""),
    });
    assert_eq!(fetch("s3://b/k", None, &server.settings()).unwrap(), "found");
}

#[test]
fn outputs_become_keys_without_the_links_that_leave() {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join("out/deep")).unwrap();
    for name in ["out/a.json", "out/deep/b.json", "out/c.txt"] {
        fs::write(root.path().join(name), name).unwrap();
    }
    for (link, target) in [("out/last", "c.txt"), ("out/deep/up", ".."), ("out/escape", "../..")] {
        std::os::unix::fs::symlink(target, root.path().join(link)).unwrap();
    }
    let send = |path: &str, to: &str, optional| {
        let server = Server::bucket(|_, _| None);
        let output = Upload { path: path.into(), to: format!("s3://b/{to}"), optional };
        let result = upload(root.path(), &[output], &server.settings(), &mut |_| ());
        let key = |head: &String| head.split_once('?').unwrap().0.replace("put /b/", "");
        let mut keys: Vec<String> = server.requests().iter().map(key).collect();
        keys.sort();
        (keys.join(" "), result.err().map(|reason| reason.code))
    };
    assert_eq!(send("out/c.txt", "name", false), ("name".into(), None));
    assert_eq!(send("out/c.txt", "p/", false), ("p/c.txt".into(), None));
    assert_eq!(send("out/**/*.json", "p", false), ("p/a.json p/deep/b.json".into(), None));
    assert_eq!(send("out/", "", false), ("a.json c.txt deep/b.json last".into(), None));
    assert_eq!(send("out/escape", "", false), (String::new(), Some(ReasonCode::UnsafePath)));
    assert_eq!(send("*.pt", "p/", false), (String::new(), Some(ReasonCode::OutputMissing)));
    assert_eq!(send("absent", "p/", true), (String::new(), None));
}

#[test]
fn a_part_is_sent_again_and_a_failed_multipart_upload_is_aborted() {
    let root = tempfile::tempdir().unwrap();
    fs::File::create(root.path().join("model")).unwrap().set_len((16 << 20) + 1).unwrap();
    let server = Server::start(|number, head| match head.split(' ').next().unwrap() {
        "post" if number == 0 => {
            response(200, "", "<InitiateMultipartUploadResult><UploadId>u1</UploadId></InitiateMultipartUploadResult>")
        }
        "post" => response(200, "", "<Error><Code>InternalError</Code></Error>"),
        "put" if number == 1 => response(400, "", "<Error><Code>BadDigest</Code></Error>"),
        _ => response(200, "etag: \"e\"\r\n", ""),
    });
    let output = Upload { path: "model".into(), to: "s3://b/model".into(), optional: false };
    let reason = upload(root.path(), &[output], &server.settings(), &mut |_| ()).unwrap_err();
    assert!(reason.code == ReasonCode::TransferFailed && reason.detail.contains("InternalError"), "{reason}");
    let requests = server.requests();
    assert_eq!(requests.iter().filter(|head| head.starts_with("put") && head.contains("content-md5")).count(), 3);
    assert!(requests.last().is_some_and(|head| head.starts_with("delete") && head.contains("uploadid=u1")));
}

/// Uploads a folder with files of these sizes to `s3://b/run/`.
fn upload_folder(sizes: &[u64], server: &Server) -> Result<(), Reason> {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir(root.path().join("out")).unwrap();
    for (number, size) in sizes.iter().enumerate() {
        fs::File::create(root.path().join(format!("out/{number} 章+&=%?#;[x]*'(~)!@$,:^|")))
            .unwrap()
            .set_len(*size)
            .unwrap();
    }
    let output = Upload { path: "out/".into(), to: "s3://b/run/".into(), optional: false };
    upload(root.path(), &[output], &server.settings(), &mut |_| ())
}

fn check_destination(server: &Server) -> Result<(), Reason> {
    let output = Upload { path: "model".into(), to: "s3://b/run/".into(), optional: false };
    check_uploads(tempfile::tempdir().unwrap().path(), &[output], &server.settings(), &mut |_| ())
}

#[test]
fn a_wrong_secret_is_refused() {
    let mut settings = Server::bucket(|_, _| None).settings();
    assert!(fetch("s3://b/k", None, &settings).unwrap_err().detail.contains("404"));
    settings.env.insert("AWS_SECRET_ACCESS_KEY".into(), "other".into());
    assert!(fetch("s3://b/k", None, &settings).unwrap_err().detail.contains("SignatureDoesNotMatch"));
}

#[test]
fn an_upload_is_complete_although_the_response_to_its_completion_was_lost() {
    let mut bucket = StrictBucket::default();
    let server = Server::serve(move |_, head, body| {
        Some(bucket.respond(head, body)).filter(|response| !response.contains("<Complete")).unwrap_or_default()
    });
    assert_eq!(upload_folder(&[(16 << 20) + 1], &server), Ok(()));
    assert!(server.requests().last().unwrap().starts_with("head"));
}

#[test]
fn a_terabyte_gets_three_days() {
    let root = tempfile::tempdir().unwrap();
    fs::File::create(root.path().join("model")).unwrap().set_len(1 << 40).unwrap();
    let output = Upload { path: "m*".into(), to: "s3://b/".into(), optional: false };
    assert_eq!(upload_time(root.path(), &[output], u64::MAX).as_secs() / 86_400, 3);
}

#[test]
fn the_checksum_of_an_object_or_a_part_is_signed() {
    let server = Server::bucket(|_, _| None);
    assert_eq!(upload_folder(&[0, (16 << 20) + 1], &server), Ok(()));
    assert_eq!(server.requests().iter().filter(|head| head.contains("\ncontent-md5: ")).count(), 3);
}

#[test]
fn concurrent_requests_follow_the_region_in_a_header_or_a_body() {
    for (header, element) in [("x-amz-bucket-region: eu-west-1\r\n", ""), ("", "<Region>eu-west-1</Region>")] {
        let server = Server::bucket(move |_, head| {
            let body = format!("<Code>AuthorizationQueryParametersError</Code>{element}");
            (!head.contains("eu-west-1")).then(|| response(400, header, &body))
        });
        assert_eq!(upload_folder(&[1; 8], &server), Ok(()));
        assert_eq!(check_destination(&server), Ok(()));
        assert!(server.requests().last().unwrap().starts_with("delete"));
    }
}

#[test]
fn the_check_of_a_destination_excuses_only_a_server_without_multipart_uploads() {
    for (status, passes) in [(405, true), (501, true), (400, false), (409, false), (301, false)] {
        let server = Server::start(move |_, _| response(status, "", ""));
        assert_eq!(check_destination(&server).is_ok(), passes, "{status}");
    }
}

#[test]
fn an_upload_outlasts_an_outage_that_fails_a_check() {
    let throttled = || Server::bucket(|number, _| (number < 9).then(|| response(503, "", "")));
    assert_eq!(upload_folder(&[1], &throttled()), Ok(()));
    assert_eq!(check_destination(&throttled()).unwrap_err().code, ReasonCode::TransferFailed);
}

#[test]
fn a_request_is_not_repeated_before_the_time_that_the_server_names() {
    let in_seconds = "retry-after: 60\r\n";
    let as_date = "date: Sun, 06 Nov 1994 08:49:37 GMT\r\nretry-after: Sun, 06 Nov 1994 08:50:37 GMT\r\n";
    for headers in [in_seconds, as_date] {
        let first = std::sync::OnceLock::new();
        // Delays are a hundredth as long in tests.
        let server = Server::start(move |_, _| match first.get_or_init(Instant::now).elapsed().as_millis() {
            ..600 => response(429, headers, ""),
            _ => response(200, "", "content"),
        });
        assert_eq!(fetch(&server.url, None, &Settings::default()).unwrap(), "content");
        assert_eq!(server.requests().len(), 2);
    }
}

#[test]
fn a_truncated_listing_of_version_1_is_continued_or_refused() {
    let page = |key: &str, is_truncated: bool| {
        let contents = format!("<IsTruncated>{is_truncated}</IsTruncated><Contents><Key>{key}</Key></Contents>");
        response(200, "", &format!("<ListBucketResult>{contents}</ListBucketResult>"))
    };
    let fetch_prefix = |server: &Server| {
        let root = tempfile::tempdir().unwrap();
        let input = Download { path: "in".into(), from: "s3://b/p/".into(), digest: None, executable: false };
        download(root.path(), &[input], &server.settings(), &mut |_| ())?;
        Ok::<_, Reason>(fs::read_dir(root.path().join("in")).unwrap().count())
    };
    let server = Server::start(move |_, head| match (head.contains("prefix="), head.contains("marker=p%2fa")) {
        (true, false) => page("p/a", true),
        (true, true) => page("p/b", false),
        (false, _) => response(200, "", "content"),
    });
    assert_eq!(fetch_prefix(&server), Ok(2));
    let ignores_markers = Server::start(move |_, _| page("p/a", true));
    assert_eq!(fetch_prefix(&ignores_markers).unwrap_err().code, ReasonCode::TransferFailed);
}
