//! Builds a subject from Python values. Anything unusual is first made plain by `pennon/_subject.py`.

use std::borrow::Cow;

use pennon_client::{Attribute, AttributeValue, Scalar, Subject};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyList, PySet, PyString};
use smallvec::SmallVec;

use crate::os::call_until_shutdown;

/// Calls `run` with the flag key and the subject. `reported` has the unusable names that were logged.
#[inline]
pub(crate) fn with_subject<'py, T>(
    flag: &Bound<'py, PyAny>,
    key: &Bound<'py, PyAny>,
    attributes: &Bound<'py, PyAny>,
    reported: &Py<PySet>,
    run: impl Fn(&str, &Subject) -> T,
) -> PyResult<T> {
    if let Some(result) = with_plain_subject(flag, key, attributes, &run) {
        return Ok(result);
    }
    let module = flag.py().import("pennon._subject")?;
    let plain = call_until_shutdown(&module, "normalize", (flag, key, attributes, reported))?;
    let [flag, key, attributes]: [Bound<'py, PyAny>; 3] = plain.extract()?;
    with_plain_subject(&flag, &key, &attributes, &run)
        .ok_or_else(|| PyTypeError::new_err("the subject could not be converted"))
}

/// The text of a flag key, for a subject that is converted already.
#[inline]
pub(crate) fn flag_key<'a>(
    flag: &'a Bound<'_, PyAny>,
    reported: &Py<PySet>,
) -> PyResult<Cow<'a, str>> {
    if let Some(flag) = text(flag) {
        return Ok(flag.into());
    }
    let py = flag.py();
    let no_key = PyString::new(py, "").into_any();
    let no_attributes = py.None().into_bound(py);
    with_subject(flag, &no_key, &no_attributes, reported, |flag, _| {
        flag.to_owned().into()
    })
}

/// The text of an outcome's id. It is empty if there is none.
pub(crate) fn outcome_id<'a>(
    id: &'a Bound<'_, PyAny>,
    reported: &Py<PySet>,
) -> PyResult<Cow<'a, str>> {
    if id.is_none() {
        return Ok("".into());
    }
    if let Some(id) = text(id) {
        return Ok(id.into());
    }
    let module = id.py().import("pennon._subject")?;
    let id: String = call_until_shutdown(&module, "outcome_id", (id, reported))?.extract()?;
    Ok(id.into())
}

/// NaN for what is not a number, because the client counts such an outcome as dropped.
pub(crate) fn outcome_value(value: &Bound<'_, PyAny>) -> f64 {
    let is_plain = value.is_exact_instance_of::<PyFloat>() || value.is_exact_instance_of::<PyInt>();
    let number = match is_plain {
        true => value.extract(),
        // For a type such as `Fraction`, this runs Python code.
        false => call_until_shutdown(value, "__float__", ()).and_then(|number| number.extract()),
    };
    number.unwrap_or(f64::NAN)
}

/// `None` if anything is unusual. No Python code runs before `run`, so nothing can change the dictionary meanwhile.
///
/// It does not return the subject, which is so large that moving it would take a seventh of a read.
#[inline(always)]
fn with_plain_subject<T>(
    flag: &Bound<'_, PyAny>,
    key: &Bound<'_, PyAny>,
    attributes: &Bound<'_, PyAny>,
    run: &impl Fn(&str, &Subject) -> T,
) -> Option<T> {
    let flag = text(flag)?;
    let mut items: SmallVec<[_; 8]> = SmallVec::new();
    if !attributes.is_none() {
        let attributes = attributes.cast_exact::<PyDict>().ok()?;
        for (name, value) in attributes {
            if !value.is_none() {
                items.push((name, value));
            }
        }
    }
    let mut is_plain = true;
    let values = items.iter().map_while(|(name, value)| {
        let name = text(name).filter(|name| *name != "subject_key");
        let found = name.zip(attribute(value));
        is_plain = found.is_some();
        found
    });
    let subject = Subject::borrowed(text(key)?, values);
    if !is_plain {
        return None;
    }
    Some(run(flag, &subject))
}

#[inline]
fn text<'a>(value: &'a Bound<'_, PyAny>) -> Option<&'a str> {
    value.cast_exact::<PyString>().ok()?.to_str().ok()
}

#[inline]
fn attribute<'a>(value: &'a Bound<'_, PyAny>) -> Option<AttributeValue<'a>> {
    if let Some(text) = text(value) {
        Some(text.into())
    } else if value.is_exact_instance_of::<PyInt>() {
        let signed = value.extract::<i64>().map(Into::into);
        signed
            .or_else(|_| value.extract::<u64>().map(Into::into))
            .ok()
    } else if let Ok(list) = value.cast_exact::<PyList>() {
        let items: Option<_> = list.iter().map(|item| scalar(&item)).collect();
        Some(Attribute::Many(items?).into())
    } else {
        Some(Attribute::One(scalar(value)?).into())
    }
}

fn scalar(value: &Bound<'_, PyAny>) -> Option<Scalar> {
    if let Ok(value) = value.cast_exact::<PyBool>() {
        Some(value.is_true().into())
    } else if value.is_exact_instance_of::<PyFloat>() || value.is_exact_instance_of::<PyInt>() {
        let number = value.extract::<f64>().ok()?;
        number.is_finite().then(|| number.into())
    } else {
        text(value).map(Scalar::from)
    }
}
