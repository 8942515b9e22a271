//! Request and response types of the chatd admin API.
