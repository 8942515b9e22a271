//! The macros of the API tables. The tests of `chat-app` include this file too.

pub(super) fn any<T>() -> T {
    unreachable!("the code is never run")
}

/// Builds a struct from all of its fields.
macro_rules! literal {
    ($path:path { $($field:tt $(: $type:ty)?),* }) => {
        const _: fn() = || {
            use $path as T;
            let _value = T { $($field: any $(::<$type>)? ()),* };
        };
    };
}

/// Builds each variant of an enum, and matches them all. Only a non-exhaustive enum has the wildcard.
macro_rules! arms {
    ($path:path { $($variant:ident { $($field:tt $(: $type:ty)?),* })* } $($wildcard:pat)?) => {
        const _: fn() = || {
            use $path as T;
            for value in [$(T::$variant { $($field: any $(::<$type>)? ()),* }),*] {
                match value { $(T::$variant { .. } => {})* $($wildcard => {})? }
            }
        };
    };
}

/// Calls a function of a type or a module with arguments and a result of these types.
macro_rules! call {
    ($path:path, $method:ident($($argument:ty),*) $($await:ident)? -> $result:ty) => {
        const _: () = {
            async fn call() {
                use $path as T;
                let _result: $result = T::$method($(any::<$argument>()),*)$(.$await)?;
            }
        };
    };
}

/// Reads a constant of a type or a module.
macro_rules! constant {
    ($path:path, $name:ident: $type:ty) => {
        const _: fn() = || {
            use $path as T;
            let _value: $type = T::$name;
        };
    };
}

/// Requires traits of a type.
macro_rules! implements {
    ($path:path, $($traits:tt)*) => {
        const _: fn() = || {
            fn require<T: $($traits)*>() {}
            require::<$path>();
        };
    };
}
