//! Encrypts conversations end to end with MLS (RFC 9420).
