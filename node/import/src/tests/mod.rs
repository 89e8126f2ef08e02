mod files;
mod flagd;
mod fuzz;
mod launchdarkly;
mod unleash;

use pennon_evaluator::Subject;
use serde_json::Value;

use super::{Sdk, Translation, Vendor};

fn imported(vendor: Vendor, text: &str, sdks: &[Sdk], environment: Option<&str>) -> Translation {
    let mut translation = vendor.read(text, sdks, environment).unwrap();
    translation.validate();
    translation
}

impl Translation {
    /// The value that a subject gets; null for the caller's default.
    fn value(&self, flag: &str, key: &str, attributes: &Value) -> Value {
        let defined = self.flags[flag].as_ref().unwrap().flag.as_ref().unwrap();
        let subject = Subject::from_json(key, attributes.as_object().unwrap()).unwrap();
        let snapshot = fuzz::target::snapshot(self);
        let variant = snapshot.evaluate(flag, &subject).variant;
        variant.map_or(Value::Null, |name| defined.variants[name].clone())
    }

    /// Checks rows of a flag, a subject key, attributes and the expected value.
    #[track_caller]
    fn assert_serves(&self, table: &Value) {
        for row in table.as_array().unwrap() {
            let [flag, key] = [&row[0], &row[1]].map(|text| text.as_str().unwrap());
            assert_eq!(self.value(flag, key, &row[2]), row[3], "{row}");
        }
    }

    #[track_caller]
    fn assert_refuses(&self, flag: &str, reason: &str) {
        let why = self.flags[flag].as_ref().map(drop).expect_err(flag);
        assert!(why.contains(reason), "{flag}: {why}");
    }

    #[track_caller]
    fn assert_notes(&self, text: &str) {
        let is_noted = self.notes.iter().any(|note| note.contains(text));
        assert!(is_noted, "{text:?} is not in {:#?}", self.notes);
    }

    fn definition(&self, flag: &str) -> &pennon_evaluator::document::Flag {
        self.flags[flag].as_ref().unwrap().flag.as_ref().unwrap()
    }
}

fn listed<'a>(keys: impl IntoIterator<Item = &'a String>) -> Vec<&'a str> {
    keys.into_iter().map(String::as_str).collect()
}
