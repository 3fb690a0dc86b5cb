//! Bytes that claim to be messages of the cluster bus: an error or a message that is written back as it was read,
//! never a panic.
#![no_main]
use redoubt_cluster::codec::HEADER_LEN;
use redoubt_cluster::codec::decode;
use redoubt_cluster::codec::encode;
use redoubt_cluster::codec::frame_len;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let _ = frame_len(data, 1 << 20);
    // The fuzzer writes the fields that matter; the long bitmap in the header is filled up for it.
    let mut bytes = data.to_vec();
    if let Some(body) = data.get(200..) {
        bytes = data[..200].to_vec();
        bytes.resize(HEADER_LEN - 128, 0);
        bytes.extend_from_slice(body);
    }
    for bytes in [data, &bytes] {
        let Ok(message) = decode(bytes) else { continue };
        let mut again = Vec::new();
        encode(&message, &mut again);
        assert_eq!(decode(&again), Ok(message));
    }
});
