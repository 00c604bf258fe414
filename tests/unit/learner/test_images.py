"""Images are read as people have them."""

import struct
import warnings
import zlib
from unittest.mock import Mock

import numpy as np
import pytest
from PIL import Image, features

from metisfl_learner.images import class_folders, describe_files, find_images, image_reader, images_by_class, read_image

HEIC = b"\0\0\0\x18ftypheic\0\0\0\0mif1heic" + bytes(100)


def save(file, kind="PNG"):
    file.parent.mkdir(parents=True, exist_ok=True)
    Image.new("RGB", (4, 4), "red").save(file, kind)
    return file


def png_with_16_bits(colour_type, channels):
    def chunk(kind, content):
        return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))

    header = chunk(b"IHDR", struct.pack(">IIBBBBB", 1, 1, 16, colour_type, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + header + chunk(b"IDAT", zlib.compress(bytes(1 + 2 * channels))) + chunk(b"IEND", b"")


def tiff_with_16_bit_colour():
    tags = [(256, 1, 1), (257, 1, 1), (258, 3, 8), (262, 1, 2), (273, 1, 14), (277, 1, 3), (279, 1, 6)]
    entries = b"".join(struct.pack("<HHII", tag, 3, count, value) for tag, count, value in tags)
    return b"II*\0" + struct.pack("<I3H3HH", 20, 16, 16, 16, 900, 900, 900, len(tags)) + entries + bytes(4)


def test_all_that_pillow_reads_is_found_and_the_rest_is_counted(tmp_path):
    kinds = {"a.jfif": "JPEG", "b.PNG": "PNG", "c": "JPEG", "d.jpg_large": "JPEG", "e.tga": "TGA", "f.tif": "TIFF"}
    kinds |= {"g.ppm": "PPM", "h.bmp": "BMP", "i.gif": "GIF", "j.webp": "WEBP"}
    if "avif" in features.get_supported_modules():
        kinds["k.avif"] = "AVIF"
    images = [save(tmp_path / "cat" / name, kind) for name, kind in kinds.items()]
    for name in ("1.HEIC", "2.heic", "notes.txt", "model.h5", "._a.jpg", ".DS_Store"):
        (tmp_path / "cat" / name).write_bytes(HEIC)
    save(tmp_path / "cat" / "scan.pdf", "PDF")
    found, skipped = images_by_class(tmp_path)
    assert found == {"cat": images}
    assert find_images(tmp_path) == images
    assert describe_files(skipped) == "5 files (2 .heic, 1 .h5, 1 .txt, 1 .pdf)"
    for file in images:
        np.testing.assert_allclose(read_image(file).getpixel((1, 1)), (255, 0, 0), atol=3)


@pytest.mark.parametrize("mode", ["RGBA", "LA", "P"])
@pytest.mark.parametrize(("ink", "background"), [(0, 255), (255, 0)])
def test_a_drawing_stands_out_from_its_transparent_background(tmp_path, mode, ink, background):
    image = Image.new("RGBA", (2, 1), (ink, ink, ink, 0))
    image.putpixel((0, 0), (ink, ink, ink, 255))
    image.convert(mode).save(tmp_path / "a.png")
    assert np.array(read_image(tmp_path / "a.png")).tolist() == [[[ink] * 3, [background] * 3]]


@pytest.mark.parametrize(
    "content",
    [
        *(png_with_16_bits(*kind) for kind in ((0, 1), (2, 3), (4, 2), (6, 4))),
        b"P6 1 1 65535\n" + bytes(6),
        tiff_with_16_bit_colour(),
    ],
    ids=["grey", "colour", "grey with alpha", "colour with alpha", "PPM", "TIFF"],
)
def test_more_than_8_bits_are_refused(tmp_path, content):
    (tmp_path / "scan").write_bytes(content)
    with pytest.raises(ValueError, match="scan has more than 8 bits per channel"):
        read_image(tmp_path / "scan")


@pytest.mark.parametrize("error", [ValueError, EOFError, RuntimeError])
def test_an_image_that_a_plug_in_cannot_decode_is_named_and_the_others_are_read(error, tmp_path, monkeypatch, caplog):
    """These are the errors of pillow-heif, which only decodes when the pixels are needed."""
    for name in ("cut.bmp", "whole.png"):
        Image.new("RGB", (4, 4)).save(tmp_path / name)
    monkeypatch.setattr("PIL.BmpImagePlugin.BmpImageFile.load", Mock(side_effect=error("Unexpected end of file")))
    assert len(list(image_reader(read_image)(tmp_path))) == 1
    assert "cut.bmp is damaged or cannot be read; replace or remove it: Unexpected end of file" in caplog.text


def test_a_damaged_image_is_named_instead_of_skipped(tmp_path):
    (tmp_path / "a.jpg").write_text("<html>Not found</html>")
    (file,) = find_images(tmp_path)
    with pytest.raises(ValueError, match=r"a\.jpg is damaged"):
        read_image(file)


def test_a_site_numbers_the_classes_as_all_others(tmp_path):
    save(tmp_path / "site" / "cat" / "1.png")
    save(tmp_path / "elsewhere" / "1.png")
    (tmp_path / "site" / "e\u0301lan").symlink_to(tmp_path / "elsewhere")
    (tmp_path / "site" / "cat" / "Thumbs.db").write_text("no image")
    context = Mock()
    found = class_folders(context, tmp_path / "site", ["ant", "\u00e9lan", "cat"])
    assert found == {tmp_path / "site" / "cat": 2, tmp_path / "site" / "e\u0301lan": 1}
    context.stop_unless_accepted.assert_not_called()

    (tmp_path / "site" / "cat" / "3.heic").write_bytes(HEIC)
    with pytest.raises(ValueError, match="has the classes cat, which are not among"):
        class_folders(context, tmp_path / "site", ["\u00e9lan"])
    assert context.stop_unless_accepted.call_args.args[0] == "RowsLost"
    assert "1 file (1 .heic)" in context.stop_unless_accepted.call_args.kwargs["private"]


@pytest.mark.parametrize("text", ["BMI,age\n" + "22.5,61\n" * 20, "BMI,", "P1 and P2 were excluded\n", "GIF89a is old"])
def test_a_text_that_begins_like_an_image_is_skipped(tmp_path, text):
    image = save(tmp_path / "cat" / "1.png")
    (tmp_path / "cat" / "notes.txt").write_text(text)
    assert images_by_class(tmp_path) == ({"cat": [image]}, [tmp_path / "cat" / "notes.txt"])


def test_a_tiff_with_several_pages_is_refused_unless_they_are_previews(tmp_path):
    red, blue = (Image.new("RGB", (4, 4), colour) for colour in ("red", "blue"))
    red.save(tmp_path / "stack.tif", save_all=True, append_images=[blue, blue])
    with pytest.raises(ValueError, match=r"stack\.tif has 3 pages"):
        read_image(tmp_path / "stack.tif")
    (tmp_path / "cut.tif").write_bytes((tmp_path / "stack.tif").read_bytes()[:200])
    with pytest.raises(ValueError, match=r"cut\.tif is damaged"), warnings.catch_warnings(action="ignore"):
        read_image(tmp_path / "cut.tif")

    preview = blue.resize((2, 2))
    preview.encoderinfo = {"tiffinfo": {254: 1}}
    red.save(tmp_path / "photo.tif", save_all=True, append_images=[preview])
    np.testing.assert_array_equal(read_image(tmp_path / "photo.tif"), red)
