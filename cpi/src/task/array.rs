//! The indices of an array, in the syntax of Slurm's `--array`.

use super::job::TaskArray;

/// Maximum number of elements of an array.
pub const ARRAY_ELEMENTS_MAX: usize = 100_000;

impl TaskArray {
    /// Parses indices with an optional concurrency limit: `0-999` or `0-999%10`.
    ///
    /// # Errors
    /// A message for the user.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (indices, limit) = text.split_once('%').map_or((text, None), |(indices, limit)| (indices, Some(limit)));
        let invalid = "`%` must be followed by the number of elements that may run at once, as in 0-999%10";
        let concurrency = limit.map(|limit| limit.trim().parse::<u32>().map_err(|_| invalid)).transpose()?;
        let array = Self { indices: indices.trim().to_owned(), concurrency };
        array.indices()?;
        Ok(array)
    }

    /// The indices in ascending order, each once.
    ///
    /// # Errors
    /// A message for the user, if the syntax is wrong or there are more than [`ARRAY_ELEMENTS_MAX`].
    pub fn indices(&self) -> Result<Vec<u32>, String> {
        let mut indices = Vec::new();
        for part in self.indices.split(',') {
            let shown = || part.trim().chars().take(40).collect::<String>();
            let (first, last, step) = range(part).ok_or_else(|| {
                format!("{:?} is not an index or a range: write 0-999, 1,3,5 or, with a step, 0-100:10", shown())
            })?;
            if last < first {
                return Err(format!("the range {} ends before it begins", shown()));
            }
            if ((last - first) / step) as usize >= ARRAY_ELEMENTS_MAX - indices.len() {
                return Err(format!("an array has at most {ARRAY_ELEMENTS_MAX} elements"));
            }
            indices.extend((first..=last).step_by(step as usize));
        }
        indices.sort_unstable();
        indices.dedup();
        Ok(indices)
    }
}

/// The first index, last index and step of `N`, `N-M` or `N-M:STEP`.
fn range(text: &str) -> Option<(u32, u32, u32)> {
    let number = |text: &str| text.trim().parse::<u32>().ok();
    let Some((first, rest)) = text.split_once('-') else { return number(text).map(|index| (index, index, 1)) };
    let (last, step) = rest.split_once(':').unwrap_or((rest, "1"));
    Some((number(first)?, number(last)?, number(step).filter(|step| *step > 0)?))
}
