//! Credentials. A lower-case letter presents the input as it is, and only a genuine credential may be accepted. With an
//! upper-case letter the target signs the input first, as a faulty or hostile issuer would.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `a` | edits to an `Authorization` header with a user's token |
//! | `c` | other programs' cookies |
//! | `l` | edits to the encrypted state of a login |
//! | `o`, `O` | an ID token; its header and claims |
//! | `t`, `T` | a ticket; its claims |
//! | `i`, `I` | the envelope of an invitation; its body |

use crate::{SEPARATOR, Target, edited, parts, tagged};
use consensus_base::codec;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use cpi::resource::RegionPlace;
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signer as _, SigningKey};
use futures::executor::block_on;
use http::{HeaderMap, HeaderValue};
use jsonwebtoken::jwk::Jwk;
use node_access::{Access, fuzzing};
use node_api::access::Permission;
use node_api::auth::{OPERATOR, bearer};
use node_api::tasks::ticket::TICKET_PREFIX;
use node_config::OidcSection;
use node_http::authenticate::{Authority as _, cookie};
use node_membership::join::{Invitation, Token};
use node_membership::known::{KnownMember, KnownMembers};
use node_tasks::tickets::claims::Claims;
use serde_json::{Value, json};
use std::sync::LazyLock;

pub(crate) const TARGET: Target = Target {
    name: "tokens",
    seeds,
    words: "\n==\n|\"none\"|\"HS256\"|\"RS256\"|\"ES256\"|\"crit\":[\"exp\"],|\"jwk\":{},|\"azp\":\"causeway\",|\"nbf\":1,|\
            [\"causeway\",\"other\"]|\"operator\"|null|1e999|-1|0.5|\\u0000|\\ud800|session=|; |北京|cwt_|==",
    check: |input| match input {
        [b'a', edits @ ..] => api_token(edits),
        [b'c', others @ ..] => cookies(others),
        [b'l', edits @ ..] => login_state(edits),
        [b'o', text @ ..] => only_genuine(text, &ID_TOKEN, |text| log_in(text).is_some()),
        [b'O', json @ ..] => signed_id_token(json),
        [b't', text @ ..] => only_genuine(text, &TICKET, |text| ticket(text).is_some()),
        [b'T', json @ ..] => signed_ticket(json),
        [b'i', envelope @ ..] => unchanged_invitation(envelope),
        [b'I', body @ ..] => signed_invitation(body),
        _ => false,
    },
};

const FEDERATION: Federation = Federation { id: [7; 32], epoch: 1 };
const NOW_S: u64 = 1_800_000_000;
const ISSUER: &str = "https://login.example.org";
const ID_HEADER: &str = r#"{"alg":"EdDSA","kid":"1","typ":"JWT"}"#;
const ID_CLAIMS: &str = r#"{"iss":"https://login.example.org","aud":"causeway","sub":"42","exp":99999999999,"nonce":"n",
    "preferred_username":"Li.Wei","email":"li@example.org","groups":["staff"]}"#;

static KEY: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::from_bytes(&[1; 32]));
static ID_TOKEN: LazyLock<String> = LazyLock::new(|| jwt(ID_HEADER.as_bytes(), ID_CLAIMS.as_bytes()));
static TICKET: LazyLock<String> = LazyLock::new(|| claims().sign(&FEDERATION.id, &KEY));
static INVITATION: LazyLock<Envelope> = LazyLock::new(|| {
    let invitation = Invitation {
        federation: FEDERATION,
        federation_name: "lab".to_owned(),
        inviter: MemberId(1),
        inviter_transport_key: [2; 32],
        inviter_addresses: vec!["/ip4/127.0.0.1/udp/7400/quic-v1".to_owned()],
        joiner_key: Some([3; 32]),
        region: Some("dalian".parse().expect("a name")),
        enterprises: vec!["C91210231MA00CP027A".to_owned()],
        expires_at: Timestamp(NOW_S * 1000 + 1),
        nonce: [4; 16],
    };
    invitation_envelope(&codec::encode(1, &invitation).expect("plain data"))
});

fn seeds() -> Vec<Vec<u8>> {
    vec![
        tagged(b'a', [0, 0, b'b' ^ b'B']),
        tagged(b'c', "theme=dark; id=\"a=b\""),
        tagged(b'l', [9, 0, 1, 9, 0, 1]),
        tagged(b'o', &*ID_TOKEN),
        tagged(b'O', [ID_HEADER, ID_CLAIMS].map(str::as_bytes).join(SEPARATOR)),
        tagged(b't', &*TICKET),
        tagged(b'T', serde_json::to_vec(&claims()).expect("plain data")),
        tagged(b'i', INVITATION.to_bytes()),
        tagged(b'I', &INVITATION.body),
    ]
}

fn only_genuine(text: &[u8], genuine: &str, accepts: impl Fn(&str) -> bool) -> bool {
    let is_accepted = str::from_utf8(text).is_ok_and(accepts);
    assert_eq!(is_accepted, text == genuine.as_bytes());
    is_accepted
}

/// Only the case of `Bearer` may change.
fn api_token(edits: &[u8]) -> bool {
    let (access, token) = log_in(&ID_TOKEN).expect("a genuine ID token");
    let genuine = format!("Bearer {token}");
    let header = edited(genuine.as_bytes(), edits);
    let is_accepted = bearer(&header).is_some_and(|token| access.authenticate(token).is_ok());
    assert_eq!(is_accepted, header.eq_ignore_ascii_case(genuine.as_bytes()) && header.ends_with(token.as_bytes()));
    is_accepted
}

/// Other cookies neither hide nor change the session's.
fn cookies(others: &[u8]) -> bool {
    let Ok(line) = HeaderValue::from_bytes(&[others, b"; session=secret"].concat()) else { return false };
    let headers = HeaderMap::from_iter([(http::header::COOKIE, line)]);
    let found = cookie(&headers, "session").expect("the session's cookie");
    let is_repeated = others.split(|byte| *byte == b';').any(|pair| pair.trim_ascii().starts_with(b"session="));
    assert!(found == "secret" || is_repeated && !found.contains(';'), "{found:?}");
    true
}

/// The state decrypts only unchanged, and only for the browser that began the login.
fn login_state(edits: &[u8]) -> bool {
    let cipher = fuzzing::Cipher::generate();
    let genuine = cipher.encrypt(&"/tasks", "browser");
    only_genuine(&edited(genuine.as_bytes(), edits), &genuine, |text| {
        assert_eq!(cipher.decrypt::<String>(text, "another browser"), None);
        cipher.decrypt::<String>(text, "browser").is_some()
    })
}

fn jwt(header: &[u8], claims: &[u8]) -> String {
    let message = [header, claims].map(|part| BASE64URL_NOPAD.encode(part)).join(".");
    format!("{message}.{}", BASE64URL_NOPAD.encode(&KEY.sign(message.as_bytes()).to_bytes()))
}

/// Logs in at a new region, and returns it with the session's token.
fn log_in(id_token: &str) -> Option<(Access, String)> {
    let x = BASE64URL_NOPAD.encode(KEY.verifying_key().as_bytes());
    let key: Jwk =
        serde_json::from_value(json!({ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x })).expect("a key");
    let config = OidcSection {
        issuer: ISSUER.to_owned(),
        client_id: "causeway".to_owned(),
        groups: [("staff".to_owned(), "research".to_owned())].into(),
        ..OidcSection::default()
    };
    let access = Access::open("beijing", None).expect("in memory");
    let session = block_on(fuzzing::log_in(&access, &config, &[key], id_token, "n")).ok()?;
    Some((access, session))
}

/// An accepted token is current and meant for this login. Its user gets a plain name, and never the operator's.
fn signed_id_token(json: &[u8]) -> bool {
    let mut parts = parts(json);
    let (Some(header), Some(claims)) = (parts.next(), parts.next()) else { return false };
    let Some((access, session)) = log_in(&jwt(header, claims)) else { return false };
    let claims: Value = serde_json::from_slice(claims).expect("JSON");
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    assert!(claims["iss"] == ISSUER && claims["nonce"] == "n" && audiences.contains(&json!("causeway")), "{claims}");
    assert!(audiences.len() == 1 || claims["azp"] == "causeway", "{claims}");
    let now_s = jiff::Timestamp::now().as_second() as f64;
    assert!(claims["exp"].as_f64().is_some_and(|exp| exp > now_s - 120.0), "{claims}");
    let caller = access.authenticate(session.as_bytes()).expect("a new session");
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    let user = caller.user();
    assert!(user != OPERATOR && (1..64).contains(&user.len()) && user.bytes().all(is_plain), "{user:?}");
    true
}

fn claims() -> Claims {
    Claims {
        task: TaskId([1; 16]),
        origin: MemberId(1),
        user: "li.wei".to_owned(),
        token: Some("0123456789abcdef".to_owned()),
        permissions: vec![Permission::View, Permission::Logs].into(),
        expires_s: NOW_S + 1,
    }
}

/// Verifies a ticket where member 1 is active, and member 255 has the same key but is suspended.
fn ticket(text: &str) -> Option<Claims> {
    let member = |active| KnownMember {
        place: RegionPlace { region: "r".parse().expect("a name"), city: String::new(), country: String::new() },
        active,
        signing_keys: vec![KEY.verifying_key().to_bytes()],
    };
    let members = KnownMembers::default();
    members.set([(MemberId(1), member(true)), (MemberId(255), member(false))].into());
    Claims::verify(text, &FEDERATION.id, &members, NOW_S).ok()
}

/// An accepted ticket is current and from an active member, and its claims round-trip.
fn signed_ticket(json: &[u8]) -> bool {
    let encoded = BASE64URL_NOPAD.encode(json);
    let signature = KEY.sign(&[&b"causeway/ticket/1\0"[..], &FEDERATION.id, encoded.as_bytes()].concat());
    let text = format!("{TICKET_PREFIX}{encoded}.{}", BASE64URL_NOPAD.encode(&signature.to_bytes()));
    let Some(claims) = ticket(&text) else { return false };
    assert!(claims.origin == MemberId(1) && claims.expires_s > NOW_S, "{claims:?}");
    assert!(!claims.expires_at().contains(char::is_control));
    let again = serde_json::to_vec(&claims).expect("plain data");
    assert_eq!(serde_json::from_slice::<Claims>(&again).expect("its own JSON"), claims);
    true
}

fn invitation_envelope(body: &[u8]) -> Envelope {
    Envelope::seal(StatementKind::Invitation, FEDERATION, &KEY, 1, body.to_vec())
}

fn unchanged_invitation(envelope: &[u8]) -> bool {
    let Ok(token) = Token::open(envelope.to_vec()) else { return false };
    assert_eq!(Envelope::from_bytes(&token.envelope).ok().as_ref(), Some(&*INVITATION));
    true
}

/// An accepted invitation is for its envelope's federation, and admits only its region and key before it expires.
fn signed_invitation(body: &[u8]) -> bool {
    let Ok(token) = Token::parse(&Token::text(&invitation_envelope(body))) else { return false };
    let (invitation, now, region) = (&token.invitation, Timestamp(NOW_S * 1000), "dalian".parse().expect("a name"));
    assert_eq!(invitation.federation, FEDERATION);
    let admits = now < invitation.expires_at
        && invitation.region.as_ref().is_none_or(|invited| *invited == region)
        && invitation.joiner_key.is_none_or(|key| key == [3; 32]);
    assert_eq!(token.check(now, &region, &[3; 32]).is_ok(), admits);
    true
}
