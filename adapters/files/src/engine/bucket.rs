//! Objects in a bucket of an S3-compatible server. Credentials come only from the caller.

use super::request::{post, send};
use super::{Backend, DELETING_THREADS};
use crate::remote::Settings;
use crate::remote::s3::{Cursor, SIGNED_FOR, Store, list_url, parse_page};
use crate::store::for_each;
use reqwest::{Method, Url};
use rusty_s3::actions::ObjectIdentifier;
use rusty_s3::{Bucket, Credentials, S3Action as _};
use std::collections::BTreeMap;
use std::io;

const CREDENTIAL_NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
/// The limit of `DeleteObjects`.
const DELETED_AT_ONCE_MAX: usize = 1000;

/// How to reach a bucket.
pub struct BucketSettings<'a> {
    /// `s3://BUCKET/PREFIX`.
    pub url: &'a str,
    /// The server's URL.
    pub endpoint: &'a str,
    /// The region in signatures.
    pub region: &'a str,
    /// `auto`, `path` or `virtual`.
    pub addressing_style: &'a str,
    /// Lines of `NAME=VALUE`, as in an environment file or in one profile of `~/.aws/credentials`.
    pub credentials: &'a str,
}

/// The objects below one prefix of a bucket.
pub struct S3Bucket {
    bucket: Bucket,
    credentials: Credentials,
    /// Ends with a slash.
    prefix: String,
}

impl S3Bucket {
    /// Sends no request.
    pub fn new(settings: &BucketSettings<'_>) -> io::Result<Self> {
        let mut env = parse_credentials(settings.credentials);
        env.insert("AWS_ENDPOINT_URL".to_owned(), settings.endpoint.to_owned());
        env.insert("AWS_REGION".to_owned(), settings.region.to_owned());
        env.insert("AWS_S3_ADDRESSING_STYLE".to_owned(), settings.addressing_style.to_owned());
        let variables = Settings { env, ..Settings::default() };

        let (store, prefix) =
            Store::open(settings.url, &variables).map_err(|reason| io::Error::other(reason.detail))?;
        let bucket = store.bucket();
        let credentials = store.credentials.ok_or_else(|| {
            io::Error::other("the credentials need the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...")
        })?;
        Ok(Self { bucket, credentials, prefix: format!("{prefix}/") })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// The signature covers the length, so that a rank cannot store more than it has declared.
    fn put_url(&self, name: &str, object_bytes: u64) -> Url {
        let key = self.key(name);
        let mut action = self.bucket.put_object(Some(&self.credentials), &key);
        action.headers_mut().insert("content-length", object_bytes.to_string());
        action.sign(SIGNED_FOR)
    }

    fn get_url(&self, name: &str) -> Url {
        self.bucket.get_object(Some(&self.credentials), &self.key(name)).sign(SIGNED_FOR)
    }

    /// Sends one `DeleteObjects` request. Returns whether the server has deleted every object.
    fn delete_together(&self, names: &[String]) -> bool {
        let objects: Vec<_> = names.iter().map(|name| ObjectIdentifier::new(self.key(name))).collect();
        // Not in quiet mode, in which Alibaba's OSS sends no body to confirm the deletion.
        let mut action = self.bucket.delete_objects(Some(&self.credentials), objects.iter());

        let Ok((document, content_md5)) = action.clone().body_with_md5() else { return false };
        action.headers_mut().insert("content-md5", content_md5.clone());
        let response = post(action.sign(SIGNED_FOR), document, &content_md5).unwrap_or_default();

        // The status is 200 also if some objects remain.
        let response = String::from_utf8_lossy(&response);
        response.contains("<DeleteResult") && !response.contains("<Error")
    }

    /// The names that begin with `start`.
    fn names_from(&self, start: &str) -> io::Result<Vec<String>> {
        let prefix = self.key(start);
        let mut names = Vec::new();
        let mut cursor: Option<Cursor> = None;

        loop {
            let url = list_url(&self.bucket, Some(&self.credentials), &prefix, cursor.as_ref());
            let body = send(Method::GET, url, Vec::new())?;
            let page = parse_page(&String::from_utf8_lossy(&body))
                .ok_or_else(|| io::Error::other("the response is not that of an S3 server"))?;

            let keys = page.listing.contents.iter().filter_map(|object| object.key.strip_prefix(&self.prefix));
            names.extend(keys.filter(|name| !name.ends_with('/')).map(str::to_owned));

            match page.next {
                None => return Ok(names),
                next if next == cursor => return Err(io::Error::other("the server repeats a page of the listing")),
                next => cursor = next,
            }
        }
    }
}

fn parse_credentials(text: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for (name, value) in text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split_once('=')) {
        let name = name.trim().trim_start_matches("export ").to_ascii_uppercase();
        if CREDENTIAL_NAMES.contains(&name.as_str()) {
            found.entry(name).or_insert_with(|| value.trim().trim_matches(['"', '\'']).to_owned());
        }
    }
    found
}

impl Backend for S3Bucket {
    fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()> {
        send(Method::PUT, self.put_url(name, object.len() as u64), object).map(drop)
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        match send(Method::GET, self.get_url(name), Vec::new()) {
            // Ceph and AWS refuse the request for an absent object if the key may list only below its prefix.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => match self.names_from(name) {
                Ok(names) if !names.iter().any(|listed| listed == name) => Err(io::ErrorKind::NotFound.into()),
                Ok(_) => Err(error),
                Err(_) => Err(io::Error::new(error.kind(), format!("{error}; the key needs GetObject and ListBucket"))),
            },
            other => other,
        }
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let url = self.bucket.delete_object(Some(&self.credentials), &self.key(name)).sign(SIGNED_FOR);
        match send(Method::DELETE, url, Vec::new()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn delete_all(&self, names: &[String]) -> io::Result<()> {
        // Single requests work on every server, and their errors name the cause.
        for batch in names.chunks(DELETED_AT_ONCE_MAX).filter(|batch| !self.delete_together(batch)) {
            for_each(batch, DELETING_THREADS, &|name| self.delete(name))?;
        }
        Ok(())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.names_from(&format!("{folder}/"))
    }

    fn upload_address(&self, name: &str, object_bytes: u64) -> Option<String> {
        Some(self.put_url(name, object_bytes).into())
    }

    fn download_address(&self, name: &str) -> Option<String> {
        Some(self.get_url(name).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};

    #[test]
    fn a_batch_is_one_request_on_a_server_whose_quiet_response_is_empty() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"</Delete>") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }

            let is_quiet = String::from_utf8_lossy(&request).contains("<Quiet>true");
            let body = if is_quiet { "" } else { "<DeleteResult><Deleted><Key>p/a</Key></Deleted></DeleteResult>" };
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        });

        let settings = BucketSettings {
            url: "s3://bucket/p",
            endpoint: &endpoint,
            region: "cn-beijing",
            addressing_style: "path",
            credentials: "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=key",
        };
        assert!(S3Bucket::new(&settings).unwrap().delete_together(&["a".to_owned()]));
        server.join().unwrap();
    }

    #[test]
    fn credentials_are_read_from_a_profile_or_an_environment_file() {
        for text in [
            "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = a/b=\r\n",
            "export AWS_ACCESS_KEY_ID='id'\nAWS_SECRET_ACCESS_KEY=\"a/b=\"\nAWS_ENDPOINT_URL_S3=other",
        ] {
            assert_eq!(parse_credentials(text).into_values().collect::<Vec<_>>(), ["id", "a/b="]);
        }
    }
}
