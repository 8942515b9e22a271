//! Prepares a JPEG, PNG or WebP picture for sending: removes its metadata without encoding it again, and
//! makes a thumbnail of the first two formats.

use std::io::Cursor;

use bytes::Bytes;
use chat_client::frame::Dimensions;
use image::{DynamicImage, ImageFormat, metadata::Orientation};
use img_parts::{
    DynImage, ImageEXIF as _,
    jpeg::{Jpeg, markers},
};

/// The largest picture that is read into memory.
pub(crate) const MAX_BYTES: u64 = 256 << 20;
/// The longer side of a thumbnail. A picture that is no larger gets none.
const THUMBNAIL_PIXELS: u32 = 480;

/// A picture that is ready to upload.
pub(crate) struct Picture {
    pub bytes: Bytes,
    pub mime_type: &'static str,
    /// The size at which it is shown, after its rotation.
    pub dimensions: Option<Dimensions>,
    /// The thumbnail's type and bytes.
    pub thumbnail: Option<(&'static str, Bytes)>,
}

/// Whether a file that starts with these bytes has one of the three formats.
pub(crate) fn is_picture(start: &[u8]) -> bool {
    let is_webp = start.starts_with(b"RIFF") && start.get(8..12) == Some(b"WEBP");
    is_webp || start.starts_with(b"\xff\xd8\xff") || start.starts_with(b"\x89PNG\r\n")
}

/// EXIF data with the orientation as its only field, since the picture would otherwise turn.
fn orientation_only(orientation: Orientation) -> Option<Bytes> {
    let mut exif = b"MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0".to_vec();
    exif.extend([orientation.to_exif(), 0, 0, 0, 0, 0, 0]);
    (orientation != Orientation::NoTransforms).then(|| exif.into())
}

/// Keeps of the optional segments only JFIF, the colour profile and Adobe's colour transform. Phones append
/// further pictures and videos with metadata of their own, so the file ends with its first picture.
fn strip_jpeg(mut jpeg: Jpeg, exif: Option<Bytes>) -> Bytes {
    jpeg.segments_mut()
        .retain(|segment| match segment.marker() {
            markers::APP0 | markers::APP14 => true,
            markers::APP2 => segment.contents().starts_with(b"ICC_PROFILE"),
            markers::APP1..=markers::APP15 | markers::COM => false,
            _ => true,
        });
    jpeg.set_exif(exif);
    let headers = jpeg
        .segments()
        .iter()
        .take_while(|segment| !segment.has_entropy());
    let scan_at = 2 + headers.map(|segment| segment.len()).sum::<usize>();
    let mut bytes = jpeg.encoder().bytes();
    let mut scan = bytes.get(scan_at..).unwrap_or_default().windows(2);
    if let Some(end) = scan.position(|pair| pair == [0xff, markers::EOI]) {
        bytes.truncate(scan_at + end + 2);
    }
    bytes
}

fn thumbnail(picture: &DynamicImage) -> Option<(&'static str, Bytes)> {
    let small = picture.thumbnail(THUMBNAIL_PIXELS, THUMBNAIL_PIXELS);
    let (format, small) = match small.color().has_alpha() {
        true => (ImageFormat::Png, DynamicImage::from(small.into_rgba8())),
        false => (ImageFormat::Jpeg, small.into_rgb8().into()),
    };
    let mut bytes = Cursor::new(Vec::new());
    small.write_to(&mut bytes, format).ok()?;
    Some((format.to_mime_type(), bytes.into_inner().into()))
}

impl Picture {
    /// Fails if the metadata cannot be removed. A picture that cannot be decoded only lacks a thumbnail.
    pub(crate) fn new(original: Bytes) -> Result<Self, String> {
        let parsed = DynImage::from_bytes(original).ok().flatten();
        let parsed = parsed.ok_or("the picture is malformed, so its metadata cannot be removed")?;
        let orientation = parsed
            .exif()
            .and_then(|exif| Orientation::from_exif_chunk(&exif));
        let exif = orientation.and_then(orientation_only);
        let (mime_type, bytes) = match parsed {
            DynImage::Jpeg(jpeg) => ("image/jpeg", strip_jpeg(jpeg, exif)),
            DynImage::Png(mut png) => {
                png.chunks_mut().retain(|chunk| {
                    !matches!(&chunk.kind(), b"tEXt" | b"zTXt" | b"iTXt" | b"tIME")
                });
                png.set_exif(exif);
                ("image/png", png.encoder().bytes())
            }
            DynImage::WebP(mut webp) => {
                webp.remove_chunks_by_id(*b"XMP ");
                webp.set_exif(exif);
                ("image/webp", webp.encoder().bytes())
            }
        };
        let mut decoded = image::load_from_memory(&bytes).ok();
        if let Some((decoded, orientation)) = decoded.as_mut().zip(orientation) {
            decoded.apply_orientation(orientation);
        }
        let is_large = |it: &&DynamicImage| it.width().max(it.height()) > THUMBNAIL_PIXELS;
        Ok(Self {
            bytes,
            mime_type,
            dimensions: decoded.as_ref().map(|it| Dimensions {
                width: it.width(),
                height: it.height(),
            }),
            thumbnail: decoded.as_ref().filter(is_large).and_then(thumbnail),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"48.8584 N, 2.2945 E";

    #[test]
    fn a_picture_loses_its_metadata_and_keeps_its_pixels_and_rotation() {
        for format in [ImageFormat::Jpeg, ImageFormat::Png] {
            let mut plain = Cursor::new(Vec::new());
            let pixels =
                image::RgbImage::from_fn(960, 40, |x, _| [x.to_le_bytes()[0], 0, 9].into());
            pixels.write_to(&mut plain, format).unwrap();
            let plain = Bytes::from(plain.into_inner());
            let mut tagged = DynImage::from_bytes(plain.clone()).unwrap().unwrap();
            let exif = orientation_only(Orientation::Rotate90).unwrap();
            tagged.set_exif(Some([&exif, SECRET].concat().into()));
            let original = [&tagged.encoder().bytes(), SECRET].concat();
            assert!(is_picture(&original[..16]));

            let picture = Picture::new(original.into()).unwrap();
            assert!(!picture.bytes.windows(SECRET.len()).any(|it| it == SECRET));
            let decode = |bytes: &[u8]| image::load_from_memory(bytes).unwrap();
            assert!(decode(&picture.bytes) == decode(&plain));
            assert_eq!(
                DynImage::from_bytes(picture.bytes).unwrap().unwrap().exif(),
                Some(exif)
            );
            assert_eq!(
                picture.dimensions,
                Some(Dimensions {
                    width: 40,
                    height: 960
                })
            );
            let thumbnail = decode(&picture.thumbnail.unwrap().1);
            assert_eq!((thumbnail.width(), thumbnail.height()), (20, 480));
        }
    }

    #[test]
    fn a_malformed_picture_is_refused() {
        assert!(Picture::new(Bytes::from_static(b"\xff\xd8\xff\xe1\xff\xffExif")).is_err());
    }
}
