//! Prepares a JPEG, PNG, WebP, GIF, HEIC or AVIF picture for sending: removes its metadata without encoding it again,
//! and makes a thumbnail of the first two formats. It also blanks the metadata of an MP4 or MOV file.

mod boxes;
mod gif;
mod heif;
mod jpeg;
mod movie;
mod png;
mod webp;

use std::{
    io::{self, Cursor, Read},
    sync::Mutex,
};

use bytes::Bytes;
use chat_wire::frame::Dimensions;
use image::{DynamicImage, ImageFormat, metadata::Orientation};
use img_parts::{DynImage, ImageEXIF as _, ImageICC as _, png::PngChunk};

pub use self::movie::{clean_movie, is_movie};

/// The largest picture that is read into memory.
const MAX_BYTES: u64 = 256 << 20;
/// The longer side of a thumbnail. A picture that is no larger gets none.
const THUMBNAIL_PIXELS: u32 = 480;
/// The chunks by which a PNG file can describe its colours without a profile.
const COLOUR_CHUNKS: [[u8; 4]; 4] = [*b"cHRM", *b"cICP", *b"gAMA", *b"sRGB"];
/// JPEG requires this before EXIF data, and some programs also write it in the other formats.
const EXIF_PREFIX: &[u8] = b"Exif\0\0";

/// Returns a file without its metadata, or nothing if it is malformed.
type Strip = fn(&[u8]) -> Option<Vec<u8>>;

/// A picture that is ready to upload.
#[derive(Debug)]
pub struct Picture {
    /// The file without its metadata.
    pub bytes: Bytes,
    /// Its type.
    pub mime_type: &'static str,
    /// The size at which it is shown, after its rotation.
    pub dimensions: Option<Dimensions>,
    /// The thumbnail's type and bytes.
    pub thumbnail: Option<(&'static str, Bytes)>,
}

/// A file whose first bytes have been examined.
#[derive(Debug)]
pub enum Examined<R> {
    /// It has one of those formats.
    Picture(Picture),
    /// It has another format. This reads all of it.
    Other(io::Chain<Cursor<Vec<u8>>, R>),
}

/// Reads a file as a picture, if it starts like one.
///
/// # Errors
/// If it cannot be read, or with `InvalidData` if its metadata cannot be removed.
pub fn examine<R: Read>(mut file: R) -> io::Result<Examined<R>> {
    let invalid = |reason| io::Error::new(io::ErrorKind::InvalidData, reason);
    let mut bytes = Vec::new();
    (&mut file).take(16).read_to_end(&mut bytes)?;
    if format_of(&bytes).is_none() {
        return Ok(Examined::Other(Cursor::new(bytes).chain(file)));
    }
    if file.take(MAX_BYTES).read_to_end(&mut bytes)? as u64 == MAX_BYTES {
        return Err(invalid("the picture is too large to remove its metadata"));
    }
    // A decoded photo takes tens of megabytes, so one is prepared at a time. Reading may block, and needs no turn.
    static DECODING: Mutex<()> = Mutex::new(());
    let _turn = DECODING.lock();
    Picture::new(bytes.into())
        .map(Examined::Picture)
        .map_err(invalid)
}

/// The type of a picture that starts with these bytes, and how it is cleaned.
fn format_of(start: &[u8]) -> Option<(&'static str, Strip)> {
    if start.starts_with(jpeg::SIGNATURE) {
        Some(("image/jpeg", jpeg::strip))
    } else if start.starts_with(png::SIGNATURE) {
        Some(("image/png", png::strip))
    } else if start.starts_with(b"RIFF") && start.get(8..12) == Some(b"WEBP") {
        Some(("image/webp", webp::strip))
    } else if gif::is_gif(start) {
        Some(("image/gif", gif::strip))
    } else {
        Some((heif::mime_type(start)?, heif::strip))
    }
}

fn orientation_in(exif: &[u8]) -> Option<Orientation> {
    Orientation::from_exif_chunk(exif.strip_prefix(EXIF_PREFIX).unwrap_or(exif))
}

/// EXIF data with the orientation as its only field, since the picture would otherwise turn.
fn orientation_only(orientation: Orientation) -> Option<Bytes> {
    let mut exif = b"MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0".to_vec();
    exif.extend([orientation.to_exif(), 0, 0, 0, 0, 0, 0]);
    (orientation != Orientation::NoTransforms).then(|| exif.into())
}

/// What a file says about the meaning of its pixel values. A thumbnail must say the same.
struct Colours {
    profile: Option<Bytes>,
    chunks: Vec<PngChunk>,
}

impl Colours {
    fn of(file: &DynImage) -> Self {
        let mut chunks = Vec::new();
        if let DynImage::Png(png) = file {
            let all = png.chunks().iter();
            chunks.extend(all.filter(|it| COLOUR_CHUNKS.contains(&it.kind())).cloned());
        }
        // A file without a description is sRGB too, and that chunk overrides all others but cICP.
        let has = |kind: &[u8; 4]| chunks.iter().any(|it| it.kind() == *kind);
        if has(b"sRGB") && !has(b"cICP") {
            chunks.clear();
        }
        let profile = file.icc_profile();
        Self { profile, chunks }
    }
}

/// A picture with a CMYK profile gets none, because the decoder converts it to RGB without the profile.
fn thumbnail(
    picture: &DynamicImage,
    orientation: Orientation,
    colours: Colours,
) -> Option<(&'static str, Bytes)> {
    let space = colours.profile.as_ref().and_then(|it| it.get(16..20));
    if space == Some(b"CMYK") {
        return None;
    }
    let mut small = picture.thumbnail(THUMBNAIL_PIXELS, THUMBNAIL_PIXELS);
    small.apply_orientation(orientation);
    let has_alpha = small.color().has_alpha();
    // A grey profile is valid only for grey pixels.
    let small: DynamicImage = match (space == Some(b"GRAY"), has_alpha) {
        (true, true) => small.into_luma_alpha8().into(),
        (true, false) => small.into_luma8().into(),
        (false, true) => small.into_rgba8().into(),
        (false, false) => small.into_rgb8().into(),
    };
    let format = match has_alpha || !colours.chunks.is_empty() {
        true => ImageFormat::Png,
        false => ImageFormat::Jpeg,
    };
    let mut bytes = Cursor::new(Vec::new());
    small.write_to(&mut bytes, format).ok()?;
    let mut file = DynImage::from_bytes(bytes.into_inner().into()).ok()??;
    if let DynImage::Png(png) = &mut file {
        png.chunks_mut().splice(1..1, colours.chunks);
    }
    file.set_icc_profile(colours.profile);
    Some((format.to_mime_type(), file.encoder().bytes()))
}

impl Picture {
    /// Fails if the metadata cannot be removed. A picture that cannot be decoded only lacks a thumbnail.
    fn new(original: Bytes) -> Result<Self, &'static str> {
        let malformed = "the picture is malformed, so its metadata cannot be removed";
        let (mime_type, strip) = format_of(&original).ok_or(malformed)?;
        let bytes = Bytes::from(strip(&original).ok_or(malformed)?);
        drop(original);
        let Ok(Some(parsed)) = DynImage::from_bytes(bytes.clone()) else {
            return Ok(Self {
                bytes,
                mime_type,
                dimensions: None,
                thumbnail: None,
            });
        };
        let orientation = parsed.exif().and_then(|exif| orientation_in(&exif));
        let orientation = orientation.unwrap_or(Orientation::NoTransforms);
        let colours = Colours::of(&parsed);
        let decoded = image::load_from_memory(&bytes).ok();
        // The EXIF orientations from 5 on include a quarter turn.
        let is_turned = orientation.to_exif() >= 5;
        let is_large = |it: &&DynamicImage| it.width().max(it.height()) > THUMBNAIL_PIXELS;
        Ok(Self {
            bytes,
            mime_type,
            dimensions: decoded.as_ref().map(|it| Dimensions {
                width: if is_turned { it.height() } else { it.width() },
                height: if is_turned { it.width() } else { it.height() },
            }),
            thumbnail: decoded
                .as_ref()
                .filter(is_large)
                .and_then(|it| thumbnail(it, orientation, colours)),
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
            assert!(format_of(&original[..16]).is_some());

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

    fn encoded(pixels: &DynamicImage, format: ImageFormat) -> DynImage {
        let mut bytes = Cursor::new(Vec::new());
        pixels.write_to(&mut bytes, format).unwrap();
        parse(bytes.into_inner().into())
    }

    fn parse(bytes: Bytes) -> DynImage {
        DynImage::from_bytes(bytes).unwrap().unwrap()
    }

    fn thumbnail_of(file: DynImage) -> Option<Bytes> {
        Some(Picture::new(file.encoder().bytes()).unwrap().thumbnail?.1)
    }

    #[test]
    fn a_thumbnail_has_the_colour_profile_of_its_picture() {
        use image::ColorType::{L8, La8, Rgb8, Rgba8};
        let profile = |space: &str| Some(Bytes::from(format!("{:16}{space:112}", "")));
        for (format, colour, space) in [
            (ImageFormat::Jpeg, Rgb8, "RGB"),
            (ImageFormat::Jpeg, L8, "GRAY"),
            (ImageFormat::Png, Rgb8, "RGB"),
            (ImageFormat::Png, Rgba8, "RGB"),
            (ImageFormat::Png, La8, "GRAY"),
        ] {
            let mut file = encoded(&DynamicImage::new(960, 8, colour), format);
            file.set_icc_profile(profile(space));
            let small = thumbnail_of(file).unwrap();
            assert_eq!(image::load_from_memory(&small).unwrap().color(), colour);
            assert_eq!(parse(small).icc_profile(), profile(space));
        }
        let mut print = encoded(&DynamicImage::new_rgb8(960, 8), ImageFormat::Jpeg);
        print.set_icc_profile(profile("CMYK"));
        assert_eq!(thumbnail_of(print), None);
    }

    #[test]
    fn a_thumbnail_has_the_gamma_of_its_picture() {
        let DynImage::Png(mut png) = encoded(&DynamicImage::new_rgb8(960, 8), ImageFormat::Png)
        else {
            panic!("it is not a PNG file");
        };
        let linear = PngChunk::new(*b"gAMA", 100_000_u32.to_be_bytes().to_vec().into());
        png.chunks_mut().insert(1, linear.clone());
        let small = parse(thumbnail_of(DynImage::Png(png)).unwrap());
        assert!(matches!(small, DynImage::Png(png) if png.chunks().contains(&linear)));
    }

    fn cleaned(original: &[u8]) -> io::Result<Bytes> {
        if let Examined::Picture(picture) = examine(original)? {
            return Ok(picture.bytes);
        }
        let mut file = Cursor::new(original.to_vec());
        clean_movie(&mut file).map(|()| file.into_inner().into())
    }

    /// The TypeScript SDK runs the same cases. Each has a percent-encoded file before and after.
    #[test]
    fn files_are_cleaned_as_the_shared_cases_say() {
        let cases: Vec<(String, String, Option<String>)> =
            serde_json::from_str(include_str!("../tests/pictures.json")).unwrap();
        let decode = |text: String| percent_encoding::percent_decode_str(&text).collect::<Bytes>();
        for (name, original, expected) in cases {
            let original = decode(original);
            assert_eq!(cleaned(&original).ok(), expected.map(decode), "{name}");
            // No place at which the file is cut short causes a panic.
            (0..original.len()).for_each(|end| drop(cleaned(&original[..end])));
        }
    }
}
