//! The columns for the attributes of a pool's identifiers.

use crate::{Attributes, Options, read_with};
use cpi::dictionary::Dictionary;

#[test]
fn a_pool_has_one_value_of_each_attribute_and_a_servers_address_is_ignored() {
    let header = "pool,servers,cores,memory,service_types,external_bandwidth (Gbps),computing_address,address";
    let read = |second_address: &str| {
        let file = format!("{header}\np,1,8,32G,VM;BM,400,NHALL3,10.0.0.1\np,1,16,64G,,,{second_address},10.0.0.2\n");
        read_with(file.as_bytes(), &Options::default(), &Dictionary::latest())
    };

    let stated = |text: &str| Some(text.to_owned());
    let expected = Attributes { services: stated("VM;BM"), bandwidth: stated("400Gbps"), address: stated("NHALL3") };
    assert_eq!(read("").unwrap().attributes["p"], expected);
    assert!(read("NHALL4").unwrap_err()[0].message.contains("a pool has only one"));
}
