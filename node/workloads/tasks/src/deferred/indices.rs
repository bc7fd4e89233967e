//! The indices of an array's elements, in memory that does not grow with the length of a range.

use cpi::task::job::TaskArray;

/// Indices at equal distances.
#[derive(Debug)]
struct Stride {
    position: u32,
    first: u32,
    step: u32,
    len: u32,
}

/// The index of each element, ascending.
#[derive(Debug)]
pub(crate) struct Indices(Vec<Stride>);

impl Indices {
    /// Empty for a single task.
    pub fn of(array: Option<&TaskArray>) -> Self {
        let mut strides: Vec<Stride> = Vec::new();
        for (position, index) in (0..).zip(array.and_then(|array| array.indices().ok()).unwrap_or_default()) {
            match strides.last_mut() {
                Some(last) if last.len == 1 => (last.step, last.len) = (index - last.first, 2),
                Some(last) if last.step.checked_mul(last.len) == Some(index - last.first) => last.len += 1,
                _ => strides.push(Stride { position, first: index, step: 1, len: 1 }),
            }
        }
        Self(strides)
    }

    pub fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (last.position + last.len) as usize)
    }

    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.0.iter().flat_map(|stride| (0..stride.len).map(|at| stride.first + at * stride.step))
    }

    /// The index at `position`.
    pub fn get(&self, position: u32) -> Option<u32> {
        let stride = self.0.get(self.0.partition_point(|stride| stride.position + stride.len <= position))?;
        Some(stride.first + (position - stride.position) * stride.step)
    }

    /// The position of `index`.
    pub fn position(&self, index: u32) -> Option<u32> {
        let stride = self.0[..self.0.partition_point(|stride| stride.first <= index)].last()?;
        let position = stride.position + (index - stride.first) / stride.step;
        (self.get(position) == Some(index)).then_some(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strides_agree_with_the_list() {
        let array = TaskArray::parse("1-900,902,905-950:5,951,4294967295").unwrap();
        let (list, indices) = (array.indices().unwrap(), Indices::of(Some(&array)));
        assert_eq!((indices.0.len(), indices.len(), &indices.iter().collect::<Vec<_>>()), (4, list.len(), &list));
        for number in (0..1000).chain([u32::MAX]) {
            assert_eq!(indices.get(number), list.get(number as usize).copied());
            assert_eq!(indices.position(number), list.binary_search(&number).ok().map(|at| at as u32));
        }
    }
}
