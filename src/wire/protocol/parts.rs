//! Splits a long list, so that each message stays far below the size limit of a frame.

/// Splits objects into parts of at most `bytes_max`, in order. A larger object gets a part of its own.
pub fn split_by_size<T>(
    objects: Vec<T>,
    bytes_max: usize,
    size_of: impl Fn(&T) -> usize,
) -> Vec<Vec<T>> {
    let (mut parts, mut space_left) = (Vec::<Vec<T>>::new(), 0);
    for object in objects {
        let size = size_of(&object);
        if let Some(part) = parts.last_mut().filter(|_| size <= space_left) {
            part.push(object);
        } else {
            parts.push(vec![object]);
            space_left = bytes_max;
        }
        space_left = space_left.saturating_sub(size);
    }
    parts
}
