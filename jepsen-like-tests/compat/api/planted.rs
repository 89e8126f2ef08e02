//! A crate before and after (`--cfg after`) some changes. `public_api.py self-test` requires a report for each item
//! of `breaking`, and no break in `compatible`. There, it must find the visible additions.

pub mod breaking {
    pub enum GainsVariant {
        Old,
        #[cfg(after)]
        New,
    }

    pub enum GainsHiddenVariant {
        Old,
        #[cfg(after)]
        #[doc(hidden)]
        New,
    }

    pub struct GainsField {
        pub old: u8,
        #[cfg(after)]
        pub new: u8,
    }

    pub struct GainsPrivateField {
        pub old: u8,
        #[cfg(after)]
        new: u8,
    }

    #[cfg_attr(after, non_exhaustive)]
    pub enum BecomesNonExhaustive {
        Old,
    }

    #[cfg_attr(not(after), derive(Clone))]
    pub struct LosesTrait;

    pub struct LosesSend(#[cfg(not(after))] u8, #[cfg(after)] std::rc::Rc<u8>);

    pub trait GainsRequiredMethod {
        #[cfg(after)]
        fn new(&self);
    }

    #[cfg(not(after))]
    pub fn removed() {}

    pub fn changes_argument(#[cfg(not(after))] _: u8, #[cfg(after)] _: u16) {}
}

pub mod compatible {
    #[non_exhaustive]
    pub enum GainsVariant {
        Old,
        #[cfg(after)]
        New,
    }

    pub struct GainsField {
        private: u8,
        #[cfg(after)]
        pub new: u8,
    }

    #[cfg_attr(after, derive(Clone))]
    pub struct GainsTrait;

    #[cfg_attr(after, doc(hidden))]
    pub fn becomes_hidden() {}

    #[cfg(not(after))]
    pub struct Moved;
    #[cfg(after)]
    pub use crate::elsewhere::Renamed as Moved;

    pub fn takes_moved(_: Moved) {}

    #[cfg(after)]
    impl GainsTrait {
        pub fn method() {}

        #[doc(hidden)]
        pub fn hidden_method() {}
    }

    #[cfg(after)]
    pub struct New(pub u8);

    #[cfg(after)]
    #[doc(hidden)]
    pub struct NewAndHidden;

    #[cfg(after)]
    pub use crate::elsewhere::Exported;
}

#[cfg(after)]
mod elsewhere {
    pub struct Exported;
    pub struct NotExported;
    pub struct Renamed;
}
