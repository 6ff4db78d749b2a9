//! Ranges of addresses in CIDR notation, as the host of an ACL (KIP-1276, RFC 4632).

use core::net::IpAddr;

/// All addresses of one family that begin with the same bits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AddressRange {
    /// Any address of the range.
    address: IpAddr,
    prefix_bits: u32,
}

impl AddressRange {
    /// Reads `10.0.0.0/8` or `2001:db8::/32`. The error says what is wrong.
    pub(crate) fn parse(text: &str) -> Result<AddressRange, &'static str> {
        let (address, prefix) = text.split_once('/').ok_or("the prefix length is missing")?;
        let address: IpAddr = address.parse().map_err(|_| "it must begin with an IP address")?;
        if address.to_canonical() != address {
            return Err("write a range of IPv4 addresses in the notation of IPv4");
        }
        let width = if address.is_ipv4() { 32 } else { 128 };
        match prefix.parse() {
            Ok(prefix_bits) if prefix_bits <= width => Ok(AddressRange { address, prefix_bits }),
            _ => Err("the prefix length must be 0 to 32 for IPv4, or 0 to 128 for IPv6"),
        }
    }

    /// Whether `address`, in canonical form, is in the range.
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        let equal_bits = match (self.address, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        equal_bits >= self.prefix_bits
    }
}
