// The vocabulary of the `.api` files, included by each frozen consumer.

/// Implements the public traits, which must gain no required method.
#[derive(Debug)]
struct Consumer;

fn any<T>() -> T {
    unreachable!("this file is never run")
}

macro_rules! call {
    ($($path:ident)::+($($argument:ty),*) $(.$wait:tt)? => $output:ty) => {
        let _output: $output = $($path)::+($(any::<$argument>()),*)$(.$wait)?;
    };
}

/// A struct or variant can be built from exactly these fields.
macro_rules! build {
    ($($path:ident)::+ { $($field:tt: $kind:ty),* }) => {
        let _ = $($path)::+ { $($field: any::<$kind>()),* };
    };
}

/// A match on these variants is exhaustive.
macro_rules! variants {
    ($name:ident: $($variant:ident)+) => {
        let ($($name::$variant { .. })|+) = any::<$name>();
    };
}

macro_rules! implements {
    ($name:ident: $($bound:ident)+) => {
        fn check() where $name: $($bound +)+ {}
    };
}
