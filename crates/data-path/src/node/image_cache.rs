//! A connection's way to the newest image, without the lock that all connections share.

use std::sync::{Arc, Weak};

use millrace_host::Mutex;
use millrace_metadata::Image;
use tokio::sync::watch;

/// The image that one connection used last.
pub(crate) struct ImageCache(Mutex<CachedImage>);

struct CachedImage {
    images: watch::Receiver<Arc<Image>>,
    /// Weak, so that an idle connection keeps no old image in memory.
    image: Weak<Image>,
}

impl ImageCache {
    pub fn new(images: watch::Receiver<Arc<Image>>) -> ImageCache {
        ImageCache(Mutex::new(CachedImage { images, image: Weak::new() }))
    }

    /// The newest image. The channel counts a change before any reader can see it, so this is never
    /// older than an image that another thread has seen before the call.
    pub fn newest(&self) -> Arc<Image> {
        let mut cached = self.0.lock();
        if matches!(cached.images.has_changed(), Ok(false))
            && let Some(image) = cached.image.upgrade()
        {
            return image;
        }
        let image = cached.images.borrow_and_update().clone();
        cached.image = Arc::downgrade(&image);
        image
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_image_is_seen_at_once_although_the_old_one_is_still_in_use() {
        let (sender, images) = watch::channel(Arc::<Image>::default());
        let cache = ImageCache::new(images);
        let old = cache.newest();
        let new = Arc::<Image>::default();
        sender.send_replace(new.clone());
        assert!(Arc::ptr_eq(&cache.newest(), &new) && !Arc::ptr_eq(&old, &new));
        let last = Arc::<Image>::default();
        sender.send_replace(last.clone());
        drop(sender);
        assert!(Arc::ptr_eq(&cache.newest(), &last), "the quorum has stopped");
    }

    #[test]
    fn an_idle_connection_keeps_no_old_image() {
        let (sender, images) = watch::channel(Arc::<Image>::default());
        let cache = ImageCache::new(images);
        let old = Arc::downgrade(&cache.newest());
        sender.send_replace(Arc::default());
        assert!(old.upgrade().is_none());
    }

    #[test]
    fn an_unchanged_image_is_read_without_the_lock_of_the_channel() {
        let (sender, images) = watch::channel(Arc::<Image>::default());
        let cache = ImageCache::new(images);
        let first = cache.newest();
        sender.send_if_modified(|_| {
            assert!(Arc::ptr_eq(&cache.newest(), &first));
            false
        });
    }
}
